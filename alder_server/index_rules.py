"""Maps the index names of shippers to collections, by the operator's rules or by default."""

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from fnmatch import fnmatchcase
from functools import lru_cache
from typing import Final
from zlib import crc32

from alder.catalog.model import check_collection_name
from alder.catalog.periods import parse_period
from alder.common_errors import invalid
from alder.config import settings_from
from alder.errors import AlderError
from alder.v1.catalog_pb2 import Collection
from alder_common.sql.zone_names import checked_zone

_NAME_LENGTH_MAX: Final = 63
_DATE_LENGTH: Final = len("_2026_12_31")
_DAILY: Final = re.compile(r"(.+?)_?20\d\d_?[01]\d_?[0-3]\d")
_HINTS_MAX: Final = 5


@dataclass(frozen=True, slots=True)
class IndexRule:
    """What becomes of the indexes that match a pattern. An empty member has no effect.

    They all go to ``collection``. The others are the options of ``alder collection create``.
    """

    collection: str = ""
    time: str = ""
    time_zone: str = ""
    retain: str = ""

    @property
    def retain_us(self) -> int:
        """The retention, or 0 for none."""
        return parse_period(self.retain) if self.retain else 0


class IndexRules:
    """The setting ``index_rules``, which maps patterns to rules. The first match counts."""

    def __init__(self, table: Mapping[str, object] | None = None) -> None:
        """Raises AlderError(INVALID_ARGUMENT) for an invalid rule."""
        self._rules = [(_plain(key), _rule(key, value)) for key, value in (table or {}).items()]

    def collection_of(self, index_name: str) -> str:
        """The name of the collection that gets the documents of an index."""
        return self._matching(index_name).collection or default_collection(index_name)

    def is_shared(self, index_name: str) -> bool:
        """True if a rule sends the index to a collection, which other indexes may use too."""
        return bool(self._matching(index_name).collection)

    def rule_of(self, collection: str, index_name: str = "") -> IndexRule:
        """The rule that defines a new collection, which may be created for an index."""
        rule = self._matching(index_name or collection)
        if rule != IndexRule() and rule.collection in {"", collection}:
            return rule
        return next((one for _, one in self._rules if one.collection == collection), IndexRule())

    def _matching(self, name: str) -> IndexRule:
        plain = _plain(name)
        return next((one for key, one in self._rules if fnmatchcase(plain, key)), IndexRule())


@lru_cache(maxsize=256)
def default_collection(index_name: str) -> str:
    """Makes an index name valid. A long one keeps its start and its end, which is often a date."""
    name = _plain(index_name)
    if len(name) <= _NAME_LENGTH_MAX:
        return name
    end = f"_{crc32(name[:-_DATE_LENGTH].encode()):08x}{name[-_DATE_LENGTH:]}"
    return name[: _NAME_LENGTH_MAX - len(end)] + end


def daily_index_hints(collections: Iterable[Collection]) -> Iterator[str]:
    """Advises on collections that are named after a day, and would pile up for ever."""
    groups: dict[str, list[str]] = {}
    for one in collections:
        if not one.settings.retain_us and (found := _DAILY.fullmatch(one.name)):
            groups.setdefault(found[1], []).append(one.name)
    for names in list(groups.values())[:_HINTS_MAX]:
        others = f" and {len(names) - 1:,} more" if names[1:] else ""
        yield (
            f"a shipper seems to create a collection for each day ({max(names)}{others}); the "
            "setting index_rules sends such indexes to one collection with a retention"
        )


def _plain(name: str) -> str:
    """Replaces the punctuation that is usual in index names, but invalid in a collection's."""
    return re.sub(r"[-.+]|^(?=[0-9])", "_", name)


def _rule(pattern: str, table: object) -> IndexRule:
    where = f"index_rules.{pattern!r}"
    if not isinstance(table, Mapping) or not re.fullmatch(r"[\w.+*-]+", pattern, re.ASCII):
        raise invalid(f'{where} must be a table that is named by a pattern such as "logs-*"')
    rule = settings_from(IndexRule, table, where)
    try:
        check_collection_name(rule.collection or "valid")
        checked_zone(rule.time_zone or "UTC")
        parse_period(rule.retain or "1 day")
    except (AlderError, ValueError) as error:
        raise invalid(f"{where}: {error}") from None
    return rule
