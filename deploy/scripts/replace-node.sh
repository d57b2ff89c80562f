#!/usr/bin/env bash
# Moves all replicas of the leaf OLD to the leaf NEW, which has to run. If OLD is down, it is
# forgotten then. Further options, such as --timeout, go to `alder drain`, whose exit code this has.
# It needs jq, and talks to the server in ALDER_SERVER with the token in ALDER_TOKEN.
set -euo pipefail
[ $# -ge 2 ] || { echo "usage: $0 OLD NEW [OPTION]..." >&2; exit 2; }
old=$1 new=$2
shift 2

alder drain "$old" --to "$new" --wait "$@"

node=$(alder nodes --format json | jq --arg id "$old" '.[] | select(.node_id == $id)')
if [ "$(jq .drained <<<"$node")" != true ]; then
  echo "$old is as it was"
elif [ "$(jq .live <<<"$node")" = true ]; then
  echo "$old is empty; stop it, then run: alder nodes remove $old"
else
  alder nodes remove "$old"
fi
