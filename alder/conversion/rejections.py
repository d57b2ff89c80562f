"""The records of an append that will go to quarantine, as its response lists them."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final

from alder.v1 import log_pb2

LISTED_MAX: Final = 100_000
"""A response counts all such records, but lists only the first ones."""
EXPLAINED_MAX: Final = 10
_REASONS_MAX: Final = 100
_OTHER_REASON: Final = "the record can't be indexed; `alder quarantine` shows why"


@dataclass(frozen=True, slots=True)
class Rejection:
    """A document that is stored in the log, but will go to quarantine instead of becoming a row.

    ``index`` is its index among the documents of the append, counted from 0.
    """

    index: int
    reason: str


def to_proto(rejections: Iterable[Rejection]) -> list[log_pb2.Rejection]:
    """Groups rejections by their reasons, which keeps a response small."""
    by_reason: dict[str, list[int]] = {}
    for rejection in rejections:
        is_named = rejection.reason in by_reason or len(by_reason) < _REASONS_MAX
        reason = rejection.reason if is_named else _OTHER_REASON
        by_reason.setdefault(reason, []).append(rejection.index)
    return [log_pb2.Rejection(reason=reason, indexes=rows) for reason, rows in by_reason.items()]


@dataclass(slots=True)
class Rejections:
    """Collects the rejections of consecutive parts of an append.

    ``count`` includes the documents that are not ``listed``.
    """

    count: int = 0
    listed: list[Rejection] = field(default_factory=list)

    def add(self, first: int, reasons: Mapping[int, str], count: int) -> None:
        """Adds the ``count`` rejections of a part whose first document has the index ``first``."""
        self.count += count
        indexes = sorted(reasons)[: LISTED_MAX - len(self.listed)]
        self.listed += (Rejection(first + index, reasons[index]) for index in indexes)

    def add_response(self, first: int, response: log_pb2.AppendResponse) -> None:
        """Adds the rejections of a call whose first document has the index ``first``."""
        if response.quarantined:
            groups = response.rejections
            reasons = {index: group.reason for group in groups for index in group.indexes}
            self.add(first, reasons, response.quarantined)

    def explain(self, noun: str) -> list[str]:
        """The first few as sentences for people, who count from 1: "document 3: ..."."""
        first = self.listed[:EXPLAINED_MAX]
        return [f"{noun} {rejection.index + 1}: {rejection.reason}" for rejection in first]
