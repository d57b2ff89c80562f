"""The paths of index terms about a field whose stored columns are converted to one type.

Such a term only narrows the rows.
"""

from typing import Final, NamedTuple

_PREFIX: Final = "\\as "
_DECLARED: Final = "declared "


class MergedPath(NamedTuple):
    """A field, and the type that it is read as: by a declaration, or by the usual coercions."""

    path: str
    sql_type: str
    is_declared: bool

    @property
    def text(self) -> str:
        """The path of the term."""
        return f"{_PREFIX}{_DECLARED * self.is_declared}{self.sql_type}:{self.path}"


def merged_path(text: str) -> MergedPath | None:
    """The inverse of :attr:`MergedPath.text`; None for the path of an ordinary term."""
    if not text.startswith(_PREFIX):
        return None
    name, _, path = text.removeprefix(_PREFIX).partition(":")
    return MergedPath(path, name.removeprefix(_DECLARED), name.startswith(_DECLARED))


def field_path(text: str) -> str:
    """The path of the field that a term is about."""
    merged = merged_path(text)
    return merged.path if merged else text
