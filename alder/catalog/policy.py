"""Query policies: how much of the data a result must include.

- ``ALL``, the default: every shard must respond, or the query fails.
- ``COVERAGE >= x``: shards may be missing, but the others must hold at least this fraction of the
  hash slots of each collection that the query reads.
- ``STALENESS <= t``: a shard counts as missing if its lag is greater than ``t``.

The last two can be joined by AND. Without COVERAGE, no shard may be missing.
"""

import math
import re
from dataclasses import dataclass
from typing import Final

from alder.catalog.periods import parse_period, period_text
from alder.common_errors import invalid
from alder.errors import AlderError
from alder.v1 import query_pb2

FORMS: Final = "ALL, COVERAGE >= 0.8, STALENESS <= 5 seconds, or the last two joined by AND"
_COVERAGE: Final = re.compile(r"COVERAGE\s*>=\s*(\d{1,3}|\d*\.\d{1,9})\s*(%?)\Z", re.IGNORECASE)
_STALENESS: Final = re.compile(r"STALENESS\s*<=\s*(\S.*)\Z", re.IGNORECASE)
_AND: Final = re.compile(r"\s+AND\s+", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class Policy:
    """How much of the data a query result must include.

    ``coverage_min``: above 0, up to 1. ``staleness_us_max``: in microseconds; None for no limit.
    """

    coverage_min: float = 1.0
    staleness_us_max: int | None = None

    @property
    def tolerant(self) -> bool:
        """True if this policy allows a query to succeed although some shards are missing."""
        return self.coverage_min < 1.0

    @classmethod
    def parse(cls, text: str) -> "Policy":
        """Parses a policy. Raises AlderError(INVALID_ARGUMENT) for any other text."""
        text = text.strip()
        if text.upper() == "ALL":
            return cls()
        coverage: float | None = None
        staleness_us: int | None = None
        for part in _AND.split(text):
            share, bound = _COVERAGE.match(part), _STALENESS.match(part)
            if share is not None and coverage is None:
                coverage = float(share[1]) / (100.0 if share[2] else 1.0)
            elif bound is not None and staleness_us is None:
                staleness_us = _period_us(bound[1])
            else:
                raise _wrong(text)
        return _checked(cls(1.0 if coverage is None else coverage, staleness_us))

    @classmethod
    def from_proto(cls, message: query_pb2.Policy) -> "Policy":
        """Converts a protobuf message to a policy.

        Raises AlderError(INVALID_ARGUMENT) if the coverage or staleness is out of range.
        """
        coverage = message.coverage_min if message.HasField("coverage_min") else 1.0
        stale = message.staleness_us_max if message.HasField("staleness_us_max") else None
        return _checked(cls(coverage, stale))

    def to_proto(self) -> query_pb2.Policy:
        """The policy as a protobuf message."""
        return query_pb2.Policy(
            coverage_min=self.coverage_min if self.tolerant else None,
            staleness_us_max=self.staleness_us_max,
        )

    def __str__(self) -> str:
        parts = [f"COVERAGE >= {self.coverage_min:g}"] if self.tolerant else []
        if self.staleness_us_max is not None:
            parts.append(f"STALENESS <= {period_text(self.staleness_us_max)}")
        return " AND ".join(parts) or "ALL"


def _period_us(text: str) -> int:
    try:
        return parse_period(text)
    except ValueError as error:
        raise invalid(f"STALENESS: {error}") from error


def _checked(policy: Policy) -> Policy:
    if not (math.isfinite(policy.coverage_min) and 0.0 < policy.coverage_min <= 1.0):
        raise invalid("COVERAGE must be a fraction above 0 and at most 1")
    if policy.staleness_us_max is not None and policy.staleness_us_max < 0:
        raise invalid("STALENESS must not be negative")
    return policy


def _wrong(text: str) -> AlderError:
    return invalid(f"a policy must be {FORMS}, not {text[:80]!r}")
