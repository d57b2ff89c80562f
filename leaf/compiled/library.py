"""The leaf's compiled loops."""

from typing import Final

from alder_common.compiled.library import Library
from leaf.compiled import source

LIBRARY: Final = Library(source)
