"""Index settings, which override the default kind of index for a path.

A setting is written ``PATH=KIND``, with one of these kinds:

- ``auto``, the default, chooses an index by the values of each segment. Strings also get a filter
  of their words.
- ``none`` builds no index; only zone maps remain.
- ``terms`` builds an inverted index of the values, even if they are almost all distinct.
- ``hashes`` builds a hash index, for equality conditions on strings.
- ``sorted`` stores numbers and times in order, even if they are already nearly in order.
- ``text`` replaces that filter by a full-text index, which lists the rows of each word.
- ``ngram`` adds an index of substrings, which LIKE and ILIKE use, to the default index.
- ``geo`` adds a grid index to the default index, for ``[longitude, latitude]`` points.

A path may have several of the kinds that add an index, or else one setting.
"""

import zlib
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final

from alder.catalog import paths
from alder.common_errors import invalid, over_limit

AUTO: Final = "auto"
NONE: Final = "none"
ACCESS_KINDS: Final = (
    "births", "elements", "geo", "hashes", "ngram", "sorted", "terms", "text", "zones",
)  # fmt: skip
"""The kinds of index that a query can disable.

``elements`` covers all indexes of lists, ``births`` finds rows by ``_id``, and ``zones`` are zone
maps, which also find rows without a value.
"""
_ADDITIONAL: Final = ("text", "ngram", "geo")
KINDS: Final = (AUTO, NONE, "terms", "hashes", "sorted", *_ADDITIONAL)


@dataclass(frozen=True, slots=True)
class IndexSetting:
    """The kind of index to build for the values at a path."""

    path: str
    kind: str

    @classmethod
    def parse(cls, text: str) -> "IndexSetting":
        """Parses ``PATH=KIND``. Raises AlderError(INVALID_ARGUMENT)."""
        path, equals, kind = text.rpartition("=")
        if not equals or not path.strip():
            raise invalid(
                f"{text!r} is not a valid index setting; write PATH=KIND, such as 'tags=none'"
            )
        return cls(path.strip(), kind.strip())

    def __str__(self) -> str:
        return f"{self.path}={self.kind}"


def wanted_kind(settings: Iterable[IndexSetting], path: str) -> str:
    """Returns the kind of index that is configured for a path; ``auto`` by default.

    Several kinds are joined by commas.
    """
    return ",".join(setting.kind for setting in settings if setting.path == path) or AUTO


def settings_digest(settings: Iterable[IndexSetting]) -> int:
    """Tells the settings with which a segment was built from others. It is 0 for none."""
    return zlib.crc32("\n".join(sorted(map(str, settings))).encode())


def with_index_settings(
    settings: Sequence[IndexSetting], changes: Sequence[IndexSetting]
) -> tuple[IndexSetting, ...]:
    """Replaces the settings of the paths that ``changes`` names, and keeps all others."""
    changed = {one.path for one in changes}
    return (*(one for one in settings if one.path not in changed), *changes)


def check_index_settings(
    settings: Iterable[IndexSetting], settings_max: int, characters_max: int
) -> None:
    """Raises AlderError(INVALID_ARGUMENT, LIMIT) if the index settings are invalid."""
    known: dict[str, list[str]] = {}
    for setting in settings:
        if setting.kind not in KINDS:
            raise invalid(
                f"there is no index kind {setting.kind!r}; for {setting.path}, use one of "
                f"{', '.join(KINDS)}"
            )
        if setting.path in paths.SYSTEM_FIELDS:
            raise invalid(
                f"the index of the system field {setting.path} can't be changed; index settings "
                "apply only to document fields"
            )
        if len(setting.path) > characters_max:
            raise over_limit(f"an index path may have at most {characters_max} characters")
        try:
            paths.split(setting.path)
        except ValueError as error:
            raise invalid(f"invalid index path: {error}") from error
        others = known.setdefault(setting.path, [])
        if setting.kind in others or (others and not {setting.kind, *others} <= set(_ADDITIONAL)):
            raise invalid(
                f"{setting.path} has two index settings; keep only one, or combine different "
                f"kinds of {', '.join(_ADDITIONAL)}"
            )
        others.append(setting.kind)
    if sum(map(len, known.values())) > settings_max:
        raise over_limit(f"a collection may have at most {settings_max} index settings")
