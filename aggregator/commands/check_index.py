"""``CHECK INDEX NAME``: checks that each index of a collection finds the same rows as a scan.

This verifies invariant I3 in docs/internals/architecture.md.
"""

import zlib
from collections.abc import Sequence
from dataclasses import dataclass
from typing import ClassVar, Final

from aggregator.commands.model import Answer, Columns, Server
from aggregator.commands.parsing import reader_after
from aggregator.execution.model import Run
from aggregator.gather.index_check import check_index
from alder.sql.tokens import Token
from alder.v1 import leaf_pb2

_VERDICTS: Final = {
    leaf_pb2.INDEX_VERDICT_EQUAL: "equal",
    leaf_pb2.INDEX_VERDICT_DIFFERENT: "different",
    leaf_pb2.INDEX_VERDICT_DAMAGED: "damaged",
    leaf_pb2.INDEX_VERDICT_UNFINISHED: "unfinished",
}


@dataclass(frozen=True, slots=True)
class CheckIndex:
    """Checks the indexes of a collection. Each run probes different values."""

    always_runs: ClassVar[bool] = False
    result: ClassVar[Columns] = [
        ("shard", "INTEGER"), ("path", "VARCHAR"), ("predicates", "BIGINT"),
        ("rows_compared", "BIGINT"), ("verdict", "VARCHAR"), ("detail", "VARCHAR"),
    ]  # fmt: skip
    name: str

    async def run(self, run: Run, server: Server) -> Answer:
        """Checks the indexes, and returns one row for each shard and access path checked."""
        queries = server.queries
        seed = zlib.crc32(run.query_id.encode())
        found = await queries.on_replicas(
            self.name,
            queries.left_s(run),
            lambda route, _: check_index(queries.scatter, route, seed, queries.left_s(run)),
        )
        rows = [
            (
                one.shard,
                one.path,
                one.predicates,
                one.rows_compared,
                _VERDICTS.get(one.verdict, "unknown"),
                one.detail or None,
            )
            for one in found
        ]
        return Answer.of_rows(self.result, rows)


def parse(sql: str, first: Sequence[Token]) -> CheckIndex | None:
    """Parses CHECK INDEX; returns None for other statements."""
    match [token.word for token in first]:
        case ["CHECK", "INDEX", *_]:
            reader = reader_after(sql, "CHECK INDEX", "CHECK INDEX NAME")
            name = reader.name()
            reader.end()
            return CheckIndex(name)
    return None
