"""The decoder's compiled loops, which follow the rules of :mod:`alder_common.compiled.library`.

``scan`` reads each document once. From its cells, ``templates`` hashes each document's template,
``group`` counts the values of each column, and ``fill`` copies them into arrays. ``screen`` only
checks documents, for the acknowledgement of an append. After a change, run ``make loops``.
"""

from collections.abc import Callable, Mapping
from typing import Final

from tailer.decode.json import (
    array_source,
    scan_source,
    screen_source,
    template_source,
    token_source,
)

USES_VECTORS: Final = False
WITH_LOCK: Final = ()
HELPERS: Final = (
    *token_source.HELPERS,
    *scan_source.HELPERS,
    *screen_source.HELPERS,
    *template_source.HELPERS,
)
_I, _B = "int64", "uint8"
POINTER_TYPES: Final[Mapping[Callable[..., int], list[tuple[str, ...]]]] = {
    scan_source.scan: [(_B, _I, _I, _B, _I, _I, _I, _I, _I, "uint64", _I, _B, _I)],
    screen_source.screen: [(_B, "int32", _I, _B, _I, _I)],
    template_source.templates: [(_B, _I, _I, _I)],
    array_source.group: [(_I, "int32", _I)],
    array_source.fill: [(_I, _B, _I, _I, _I, _B, "int32", _I)],
}
