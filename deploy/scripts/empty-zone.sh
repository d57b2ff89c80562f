#!/usr/bin/env bash
# Moves all replicas out of ZONE, unless a shard would have fewer than SERVING serving replicas
# during the moves (default: 1). It runs exactly the plan that it has checked.
# It needs jq, and connects to ALDER_SERVER with the access token in ALDER_TOKEN.
set -euo pipefail
[ $# -ge 1 ] || { echo "usage: $0 ZONE [SERVING]" >&2; exit 2; }
zone=$1 serving=${2:-1}

plan=$(alder drain --zone "$zone" --min-serving "$serving" --dry-run --format json)
least=$(jq '.serving_min // empty' <<<"$plan")
if [ "${least:-$serving}" -lt "$serving" ]; then
  echo "nothing was moved: a shard would have only $least serving replicas; see 'alder shards'" >&2
  exit 1
fi

alder rebalance --plan - --wait <<<"$plan"
echo "$zone is empty; to use it again: alder nodes undrain $(jq -r '.drained_leaves | @sh' <<<"$plan")"
