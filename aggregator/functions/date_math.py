"""Parser for times that are written as in Elasticsearch: ``now-1d/d``, ``2026-03-01||+1M``."""

import re
from dataclasses import dataclass
from typing import Final

from alder_common.sql import text_times

UNITS: Final = {
    "y": "year",
    "M": "month",
    "w": "week",
    "d": "day",
    "h": "hour",
    "H": "hour",
    "m": "minute",
    "s": "second",
}
YEARS_MAX: Final = 2_000
_PER_YEAR: Final = {"year": 1, "month": 12, "week": 52, "day": 365, "hour": 8_760}
_PER_YEAR.update(minute=8_760 * 60, second=8_760 * 3_600)
_STEP: Final = re.compile(rf"(/|[+-]\d{{0,9}})([{''.join(UNITS)}])", re.ASCII)
_DATE_MATH: Final = re.compile(rf"(?:now|(.+)\|\|)((?:{_STEP.pattern}){{0,8}})", re.ASCII)


@dataclass(frozen=True, slots=True)
class Step:
    """Adds ``count`` units, or rounds down to a unit if ``count`` is None."""

    unit: str
    count: int | None


@dataclass(frozen=True, slots=True)
class DateMath:
    """Steps from a time in a string, or from now if ``anchor`` is empty."""

    anchor: str
    steps: tuple[Step, ...]

    @property
    def is_rounded(self) -> bool:
        """True if it stands for a whole period, such as a day."""
        return any(one.count is None for one in self.steps)

    @property
    def years(self) -> float:
        """About how far the steps can lead from the anchor."""
        return sum(abs(one.count or 0) / _PER_YEAR[one.unit] for one in self.steps)


def parse(text: str) -> DateMath | None:
    """None if the text is not valid date math."""
    found = _DATE_MATH.fullmatch(text)
    if found is None or (found[1] and not text_times.key_of(found[1])):
        return None
    steps = (
        Step(UNITS[unit], None if count == "/" else int(count + "1" * (len(count) == 1)))
        for count, unit in _STEP.findall(found[2])
    )
    parsed = DateMath(found[1] or "", tuple(steps))
    return parsed if parsed.years <= YEARS_MAX else None


def period(text: str) -> DateMath | None:
    """The month, hour or minute of a time that ends there, such as ``2026-03``; else None."""
    found = re.fullmatch(r"\d{4}-\d\d(-\d\d[T ]\d\d(:\d\d)?)?", text)
    return found and parse(f"{text}||/{'m' if found[2] else 'h' if found[1] else 'M'}")


def is_malformed(text: str) -> bool:
    """True for what is meant as date math, but is none."""
    return bool(re.match(r"(?i)now[-+/(]|\d.*\|\|", text)) and parse(text) is None
