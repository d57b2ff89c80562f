"""Proofs of collections, as `alder verify` makes them, and what they say of sound ones."""

import asyncio

from waiting import WAIT_S_MAX, eventually

from alder.client import Connection
from alder_server.verify.coverage import Wanted
from alder_server.verify.model import EXIT_EQUAL, Report
from alder_server.verify.run import VerifySettings, prove

STILL = {"seal_rows": 700, "seal_age_s": 0.2, "seal_rows_min": 1, "merge_factor": 0}
"""Settings of leaves that soon have nothing left to seal, and merge nothing."""


def verified(target: str, name: str, wanted: Wanted | None = None, conditions: int = 0) -> Report:
    settings = VerifySettings(
        server=target,
        collection=name,
        wanted=wanted or Wanted(),
        at=None,
        scratch=None,
        scratch_bytes_max=1 << 30,
        conditions=conditions,
        timeout_s=WAIT_S_MAX,
    )
    return asyncio.run(prove(settings, lambda what: None))


def settled(connection: Connection) -> None:
    """Waits until everything is sealed."""

    def is_sealed() -> bool:
        shards = [shard for leaf in connection.status().leaves for shard in leaf.shards]
        return bool(shards) and all(shard.tail_rows == 0 for shard in shards)

    eventually(is_sealed, "sealing everything")


def check_equal(report: Report, rows: int, quarantined: int | None = None) -> None:
    assert report.all_findings == []
    assert report.exit_code == EXIT_EQUAL
    assert sum(shard.rows for shard in report.shards) >= rows
    assert quarantined in {None, sum(shard.quarantined for shard in report.shards)}
