#!/usr/bin/env bash
# Moves all replicas of the leaf OLD to the leaf NEW, which must be running. If OLD is down, it is
# then removed from the cluster. Further options, such as --timeout, are passed to `alder drain`.
# If that command fails, this script exits with its exit code.
# It needs jq, and connects to ALDER_SERVER with the access token in ALDER_TOKEN.
set -euo pipefail
[ $# -ge 2 ] || { echo "usage: $0 OLD NEW [OPTION]..." >&2; exit 2; }
old=$1 new=$2
shift 2

alder drain "$old" --to "$new" --wait "$@"

node=$(alder nodes --format json | jq --arg id "$old" '.[] | select(.node_id == $id)')
if [ "$(jq .drained <<<"$node")" != true ]; then
  echo "$old was not drained"
elif [ "$(jq .live <<<"$node")" = true ]; then
  echo "$old is empty; stop it, then run: alder nodes remove $old"
else
  alder nodes remove "$old"
fi
