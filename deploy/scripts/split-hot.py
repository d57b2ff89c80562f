#!/usr/bin/env python3
"""Splits the shards that are above a limit, the hottest first, then rebalances the leaves.

It connects to ALDER_SERVER with the access token in ALDER_TOKEN.
Exit codes: 1 after an error, 3 if a job failed or was cancelled.
"""

import argparse
import sys
from operator import attrgetter

import alder
from alder.client import Cluster, Job, JobState

FIELDS = {"load": "load", "bytes": "disk_bytes", "rows": "rows"}


def run(cluster: Cluster, plan: Job) -> None:
    job = cluster.wait(cluster.submit(plan))
    if job.state is not JobState.DONE:
        print(f"{job.state.name.lower()}; see `alder jobs show {job.job_id}`", file=sys.stderr)
        sys.exit(3)


def split_hot(cluster: Cluster, by: str, above: float, most: int, dry_run: bool) -> None:
    heat = attrgetter(FIELDS[by])
    hot = [
        shard
        for shard in cluster.shards()
        if shard.serving and heat(shard) > above and shard.slot_end - shard.slot_begin > 1
    ]
    for shard in sorted(hot, key=heat, reverse=True)[:most]:
        print(f"split {shard.collection}/{shard.shard}: {by} {heat(shard):g}", flush=True)
        if not dry_run:
            run(cluster, cluster.plan_split(shard.collection, shard.shard))
    if not hot:
        print(f"no shard is above {above:g}")
    elif not dry_run:
        # Load is measured over a minute, so the load of the new shards is not known yet.
        run(cluster, cluster.plan_rebalance(by="replicas" if by == "load" else by))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--by", choices=FIELDS, default="load", help="default: load")
    parser.add_argument("--above", type=float, required=True, help="a load of 1 is one busy core")
    parser.add_argument("--most", type=int, default=4, help="maximum shards to split; default: 4")
    parser.add_argument("--dry-run", action="store_true", help="only list the shards")
    options = parser.parse_args()
    try:
        with alder.connect() as connection:
            split_hot(connection.cluster, **vars(options))
    except alder.Error as error:
        sys.exit(error.message)


if __name__ == "__main__":
    main()
