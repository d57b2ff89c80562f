"""Compares the shards rebuilt from the log with the serving shards, which users query.

The serving shards continue to receive rows, so every request specifies the log positions at which
to compare. The serving shards may also delete old rows meanwhile. Each request therefore goes to
the serving shard first. The response says which old rows are gone, and the request to the rebuilt
shard excludes the same rows.

A replica may have a baseline: positions up to which an earlier release has decoded its rows. Their
documents are compared too, but a difference is no finding, and the comparison then starts at the
baseline. Filters and totals never cover those rows, because their columns may have other types.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from alder.catalog.model import Collection
from alder.catalog.positions import PositionVector
from alder.common_errors import conflict
from alder.errors import AlderError, Reason
from alder.states.health import State
from alder.v1 import proof_pb2
from alder_common.cluster.replica_digests import totals_compare
from alder_common.interfaces.health import state_of
from alder_common.interfaces.tiers import VerifyClient
from alder_common.records.erasures import ERASURES_PARTITION
from alder_server.verify import bisect
from alder_server.verify.coverage import from_baseline, split_at
from alder_server.verify.model import Coverage, Finding, Kind, Range, ShardResult
from leaf.calls.proof import VerifyCalls
from leaf.verify.predicate_digests import Condition

FIRST_PARTS: Final = 64
"""The number of parts into which each range is divided at the beginning."""
FIRST_OFFSETS_MIN: Final = 4096
FINDINGS_MAX: Final = 100
"""The maximum number of differences listed per shard; further differences are only counted."""
CONDITIONS_AT_ONCE: Final = 16
PATIENCE_S: Final = 60.0
"""How long to wait for a serving shard that is unavailable or has not caught up."""
PAUSE_S: Final = 0.2
_WAITS: Final = frozenset({Reason.UNAVAILABLE, Reason.NOT_OWNER})


@dataclass(frozen=True, slots=True)
class Limits:
    """Settings for comparing a shard: random seed, number of filter conditions, request timeout."""

    seed: int
    conditions: int
    timeout_s: float


async def with_retries[T](call: Callable[[], Awaitable[T]]) -> T:
    """Retries a call while a shard is unavailable. Raises the last error after ``PATIENCE_S``."""
    end_s = time.monotonic() + PATIENCE_S
    while True:
        try:
            return await call()
        except AlderError as error:
            may_pass = error.reason in _WAITS and state_of(error) != State.CANNOT_REFILL
            if not may_pass or time.monotonic() > end_s:
                raise
        await asyncio.sleep(PAUSE_S)


@dataclass(eq=False)
class ShardComparison:
    """Compares one serving replica of a shard with the rebuilt shard."""

    collection: Collection
    shard: int
    coverage: Coverage
    serving: VerifyClient
    log: VerifyCalls
    limits: Limits
    leaf: str = ""
    """The leaf whose replica is compared; if it is empty, any replica is used."""
    _findings: list[Finding] = field(default_factory=list)
    _more: int = 0
    _baseline: PositionVector = field(default_factory=PositionVector)

    async def run(self) -> ShardResult:
        """Compares the replica with the rebuilt shard, and returns the differences and counts.

        Raises AlderError if the replica does not respond.
        """
        known_refusals = self.coverage.refusals
        self._baseline = await self._fetch_baseline()
        old, new = map(_first_parts, split_at(self.coverage.ranges, self._baseline))
        asked = [*old, *new]
        serving, log = await self._digests(asked)
        for damage in serving.damaged:
            self._add(_damaged(self.shard, damage))
        pairs = zip(serving.ranges[: len(old)], log.ranges, strict=False)
        if not all(bisect.same(*pair, self.coverage.deaths) for pair in pairs):
            self.coverage = from_baseline(self.coverage, self.collection, self._baseline)
            asked = new if self.coverage.ranges else []
            for response in (serving, log):
                del response.ranges[: len(response.ranges) - len(asked)]
        taken_in = self._compare_totals(serving, log)
        await self._bisect(asked, serving, log)
        intact = not serving.damaged
        conditions = await self._compare_answers() if self._answers_compare and intact else 0
        stored = await with_retries(self._check_stored)
        for what in stored.damage:
            self._add(Finding(Kind.DAMAGED, self.shard, what))
        if self._more:
            detail = f"and {self._more:,} more differences, which are not listed"
            kind = Kind.ALTERED if intact else Kind.UNREADABLE
            self._findings.append(Finding(kind, self.shard, detail))
        return ShardResult(
            shard=self.shard,
            leaf=self.leaf,
            rows=sum(one.rows for one in log.ranges),
            rows_serving=sum(one.rows for one in serving.ranges),
            deaths=sum(one.deaths for one in log.ranges),
            quarantined=sum(one.quarantined for one in log.ranges),
            conditions=conditions,
            blocks=stored.blocks,
            taken_in=taken_in,
            findings=tuple(self._findings),
            refusals=tuple(one for one in self.coverage.refusals if one not in known_refusals),
        )

    async def _fetch_baseline(self) -> PositionVector:
        if self.collection.baseline is None:
            return PositionVector()
        request = proof_pb2.DigestRequest(**self._replica)
        response = await with_retries(lambda: self.serving.digest(request, self.limits.timeout_s))
        return PositionVector.from_proto(response.baseline)

    @property
    def _replica(self) -> dict[str, Any]:
        """The request fields that identify the compared replica: collection, shard and leaf."""
        return {
            "collection": self.collection.name,
            "collection_id": self.collection.collection_id,
            "shard": self.shard,
            "leaf": self.leaf,
        }

    @property
    def _answers_compare(self) -> bool:
        """True if the rebuilt shard and the serving shard should return the same rows for a filter.

        Returns false if the rebuild can't determine which rows were replaced or deleted. Also
        returns false if only a sample of offsets was rebuilt and the collection has a retention
        period. In that case, the newest clock record determines which rows have expired, and the
        sample may not include it.
        """
        sampled = bool(self.coverage.sampled) and not self.coverage.whole
        return self.coverage.deaths and not (sampled and self.collection.settings.expires_rows)

    async def _digests(
        self, ranges: Sequence[Range], rows: bool = False
    ) -> tuple[proof_pb2.DigestResponse, proof_pb2.DigestResponse]:
        """Fetches the checksums of the ranges from the serving shard and from the rebuilt one."""
        request = proof_pb2.DigestRequest(
            **self._replica,
            at=self.coverage.at.to_proto(),
            ranges=map(_range, ranges),
            rows=rows,
        )
        serving = await with_retries(lambda: self.serving.digest(request, self.limits.timeout_s))
        if serving.erased_until > self.coverage.at[ERASURES_PARTITION]:
            raise conflict(
                "rows were erased after the compared positions; verify the newest positions"
            )
        request.floor.CopyFrom(serving.floor)
        if serving.HasField("oldest_us"):
            request.oldest_us = serving.oldest_us
        request.at.CopyFrom(self._built_to().to_proto())
        return serving, await self.log.digest(request)

    def _built_to(self) -> PositionVector:
        """Returns the positions that the rebuilt shard has reached.

        These are the positions at which the shards are compared. Partitions that were not read are
        omitted.
        """
        keys = {one.key for one in self.coverage.ranges}
        offsets = self.coverage.at.offsets
        return PositionVector({key: at for key, at in offsets.items() if key in keys})

    def _compare_totals(
        self, serving: proof_pb2.DigestResponse, log: proof_pb2.DigestResponse
    ) -> bool:
        """Compares the total checksums of the rebuilt shard and the serving shard.

        A total checksum covers every row that the shard ever received, including removed rows.

        Returns false if the checksums are not comparable. That happens if only some records were
        rebuilt, or if a shard has already read past the compared positions. It also happens after a
        shard split or merge in a collection that removes old rows.
        """
        if not totals_compare(self.collection) or self._baseline.offsets:
            return False
        at = self.coverage.at
        positions_reached = [PositionVector.from_proto(one.positions) for one in (serving, log)]
        if not (self.coverage.whole and all(at.reaches(one) for one in positions_reached)):
            return False
        if (serving.total_digest, serving.rows_born) != (log.total_digest, log.rows_born):
            detail = (
                f"the log yields {log.rows_born:,} rows with digest {log.total_digest}, but the "
                f"serving shard has received {serving.rows_born:,} with digest "
                f"{serving.total_digest}"
            )
            self._add(Finding(Kind.TOTAL, self.shard, detail))
        return True

    async def _bisect(
        self,
        asked: Sequence[Range],
        serving: proof_pb2.DigestResponse,
        log: proof_pb2.DigestResponse,
    ) -> None:
        deaths = self.coverage.deaths
        while True:
            step = bisect.next_step(asked, log.ranges, serving.ranges, deaths)
            self._more += step.left_over
            if step.single:
                mine, other = await self._digests(step.single, rows=True)
                for finding in bisect.findings_of(
                    self.shard, other.rows, mine.rows, mine.damaged, deaths
                ):
                    self._add(finding)
            if not step.ranges:
                return
            asked = step.ranges
            serving, log = await self._digests(asked)

    async def _compare_answers(self) -> int:
        """Checks that filter conditions match the same rows on the serving and rebuilt shards.

        Returns the number of conditions that were compared.
        """
        if not split_at(self.coverage.ranges, self._baseline)[1]:
            return 0
        key = (self.collection.collection_id, self.shard)
        made = await self.log.conditions(
            self.collection.name, key, self.limits.seed, self.limits.conditions
        )
        compared = 0
        for begin in range(0, len(made), CONDITIONS_AT_ONCE):
            some = made[begin : begin + CONDITIONS_AT_ONCE]
            try:
                compared += await self._compare_some(some)
            except AlderError as error:
                if error.reason is not Reason.CORRUPT:
                    raise
                self._add(Finding(Kind.DAMAGED, self.shard, error.message))
                break
        return compared

    async def _compare_some(self, conditions: Sequence[Condition]) -> int:
        _, ranges = split_at(self.coverage.ranges, self._baseline)
        is_whole = self.coverage.whole and not self._baseline.offsets
        request = proof_pb2.ProbeRequest(
            **self._replica,
            at=self.coverage.at.to_proto(),
            ranges=[] if is_whole else map(_range, ranges),
            conditions=[one.to_proto() for one in conditions],
        )
        serving = await with_retries(lambda: self.serving.probe(request, self.limits.timeout_s))
        request.at.CopyFrom(self._built_to().to_proto())
        request.scan = True
        log = await self.log.probe(request)
        if serving.oldest_us > log.oldest_us and not totals_compare(self.collection):
            # Until its next row arrives, a shard created by a split keeps its parent's later
            # retention cutoff. Likewise, a shard keeps the cutoff that an erased row has set.
            return 0
        compared = 0
        for one, a, b in zip(conditions, log.answers, serving.answers, strict=True):
            if a.refused or b.refused:
                continue
            compared += 1
            if (a.rows, a.digest) != (b.rows, b.digest):
                found = "different rows" if a.rows == b.rows else f"{b.rows:,} rows"
                detail = (
                    f"{one.path} {one.description} finds {found}, but a scan of the log finds "
                    f"{a.rows:,}"
                )
                self._add(Finding(Kind.ANSWER, self.shard, detail))
        return compared

    async def _check_stored(self) -> proof_pb2.CheckStoredResponse:
        request = proof_pb2.CheckStoredRequest(**self._replica)
        return await self.serving.check_stored(request, self.limits.timeout_s)

    def _add(self, finding: Finding) -> None:
        if len(self._findings) < FINDINGS_MAX:
            self._findings.append(finding)
        else:
            self._more += 1


def _first_parts(ranges: Sequence[Range]) -> list[Range]:
    return [part for one in ranges for part in bisect.cut_up(one, FIRST_PARTS, FIRST_OFFSETS_MIN)]


def _range(one: Range) -> proof_pb2.OffsetRange:
    return proof_pb2.OffsetRange(
        source=one.key[0],
        partition=one.key[1],
        begin_offset=one.begin,
        end_offset=one.end,
    )


def _damaged(shard: int, damage: proof_pb2.DamagedRows) -> Finding:
    births = ", ".join(
        f"{one.source}/{one.partition}/{one.begin_offset} to {one.end_offset - 1}"
        for one in damage.births
    )
    where = f"between {births}" if births else "their offsets are unreadable too"
    detail = f"{damage.rows:,} rows can't be read ({where}): {damage.what}"
    return Finding(Kind.UNREADABLE, shard, detail)
