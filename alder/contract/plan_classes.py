"""Plan classes: how the work of a query is divided between the leaves and the aggregator."""

from collections.abc import Mapping
from enum import StrEnum
from typing import Final


class PlanClass(StrEnum):
    """The kind of data that leaves send. Each value is the letter that messages use for the class.

    ``PARTIALS``: partial aggregates, which the aggregator combines. ``ROWS``: only rows that can be
    in the result. ``GATHER``: all rows that pass the filters, with the needed columns; the
    aggregator runs the whole statement over them.
    """

    PARTIALS = "a"
    ROWS = "b"
    GATHER = "e"

    @property
    def label(self) -> str:
        """The name of the plan class that users see and type."""
        return self.name.lower()


CODES: Final[Mapping[str, str]] = {one.label: one.value for one in PlanClass}
"""The letter of each plan class, by name."""
_LABELS: Final[Mapping[str, str]] = {one.value: one.label for one in PlanClass}


def label_of(code: str) -> str:
    """Returns the name of the plan class with this letter, or the letter if it is unknown."""
    return _LABELS.get(code, code)
