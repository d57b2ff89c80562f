"""Fills in the templates of some rows, however many different templates they have.

All pieces of text are put into one array: the literal ones, and then the values of each
placeholder. One `take` copies them in the order of the result.
"""

from collections.abc import Mapping, Sequence
from functools import lru_cache
from itertools import chain
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from leaf.format.document_templates import Slot, Template

Choices = NDArray[np.intp]
_STRING: Final = pa.string()
_INT: Final = pa.int64()


class MixedTemplates:
    """Some templates, ready to be filled in together. One without parts gives null."""

    def __init__(self, templates: frozenset[Template]) -> None:
        self._numbers = {one: at for at, one in enumerate(templates)}
        self.slots: Final = [*dict.fromkeys(chain(*[one.slots for one in templates]))]
        self.columns: Final = [*dict.fromkeys([slot.column for slot in self.slots])]
        self.spare_columns: Final = len(self.columns) - max(len(one.columns) for one in templates)
        """How many more columns the templates use together than the widest one does."""
        parts = dict.fromkeys(chain([""], *[one.parts for one in templates]))
        literals = [part for part in parts if isinstance(part, str)]
        places = {part: at for at, part in enumerate([*literals, *self.slots])}
        width = max(1, *[len(one.parts) for one in templates])
        rows = [[*map(places.get, one.parts), *[0] * (width - len(one.parts))] for one in templates]
        self._literals, self._parts = pa.array(literals, _STRING), np.array(rows, np.int64)
        self._is_slot = (self._parts >= len(literals)).astype(np.int64)
        self._slots_before = np.maximum(self._parts - len(literals), 0)
        has_text = [bool(one.parts) for one in templates]
        self._has_text = None if all(has_text) else np.array(has_text)

    def fill(
        self, templates: Sequence[Template], choices: Choices, texts: Mapping[Slot, pa.Array]
    ) -> pa.Array:
        """The text of each row. ``choices`` has the index of each row's template in ``templates``.

        Raises ValueError if a value is missing.
        """
        chosen, count = np.array([*map(self._numbers.get, templates)]).take(choices), len(choices)
        places = (self._parts + self._slots_before * (count - 1)).take(chosen, 0)
        places += self._is_slot.take(chosen, 0) * np.arange(count)[:, None]
        indexes = pa.Array.from_buffers(_INT, places.size, [None, pa.py_buffer(places)])
        every = pa.concat_arrays([self._literals, *map(texts.__getitem__, self.slots)])
        if (pieces := pc.call_function("array_take", [every, indexes])).null_count:
            raise ValueError("a column has no value for a placeholder")
        (_, offsets, text), valid = pieces.buffers(), None
        ends = np.frombuffer(offsets, np.int32, places.size + 1)[:: places.shape[1]].copy()
        if self._has_text is not None:
            valid = pa.py_buffer(np.packbits(self._has_text.take(chosen), bitorder="little"))
        return pa.Array.from_buffers(_STRING, count, [valid, pa.py_buffer(ends), text])


mixed_templates: Final = lru_cache(256)(MixedTemplates)
