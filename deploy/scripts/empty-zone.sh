#!/usr/bin/env bash
# Moves all replicas out of ZONE, unless some shard would have fewer than SERVING replicas that
# answer meanwhile (default: 1). It runs the very plan that it has checked.
# It needs jq, and talks to the server in ALDER_SERVER with the token in ALDER_TOKEN.
set -euo pipefail
[ $# -ge 1 ] || { echo "usage: $0 ZONE [SERVING]" >&2; exit 2; }
zone=$1 serving=${2:-1}

plan=$(alder drain --zone "$zone" --min-serving "$serving" --dry-run --format json)
least=$(jq '.serving_min // empty' <<<"$plan")
if [ "${least:-$serving}" -lt "$serving" ]; then
  echo "nothing is moved: a shard would have only $least serving; see 'alder shards'" >&2
  exit 1
fi

alder rebalance --plan - --wait <<<"$plan"
echo "$zone is empty; to use it again: alder nodes undrain $(jq -r '.drained_leaves | @sh' <<<"$plan")"
