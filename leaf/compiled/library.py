"""The leaf's compiled loops. No query waits for them: until they are loaded, callers use numpy."""

from typing import Final

from alder_common.compiled import library
from leaf.compiled import source


class Library(library.Library):
    """The loops of :mod:`leaf.compiled.source`."""

    def __init__(self) -> None:
        super().__init__(source)


LIBRARY: Final = Library()
