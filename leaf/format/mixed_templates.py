"""Fills in the templates of a few rows in one call, however many different templates they have.

All pieces of text are put into one array: the literal ones, and then the values of each
placeholder. One `take` copies them in the order of the result.
"""

from collections.abc import Mapping
from functools import lru_cache
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from leaf.format.document_templates import Template


class MixedTemplates:
    """Some templates, ready to be filled in together."""

    def __init__(self, templates: tuple[Template, ...]) -> None:
        self.slots: Final = [*dict.fromkeys(slot for one in templates for slot in one.slots)]
        self.columns: Final = [*dict.fromkeys(slot.column for slot in self.slots)]
        self.spare_columns: Final = len(self.columns) - max(len(one.columns) for one in templates)
        """How many more columns the templates use together than the widest one does."""
        self._has_text = np.array([bool(one.parts) for one in templates])
        self._has_nulls = not self._has_text.all()
        parts = (part for one in templates for part in one.parts if isinstance(part, str))
        literals = [*dict.fromkeys(["", *parts])]
        self._literals = pa.array(literals, pa.string())
        numbers = {part: at for at, part in enumerate([*literals, *self.slots])}
        width = max(1, *(len(one.parts) for one in templates))
        self._parts = np.zeros((len(templates), width), np.int64)
        for at, one in enumerate(templates):
            self._parts[at, : len(one.parts)] = [*map(numbers.__getitem__, one.parts)]
        self._is_slot = self._parts >= len(literals)
        self._slots_before = np.maximum(self._parts - len(literals), 0)

    def fill(self, choices: NDArray[np.int64], values: Mapping[str, pa.Array]) -> pa.Array:
        """The text of each row. ``choices`` has the index of each row's template.

        A template without parts gives null. Raises pa.ArrowException or ValueError if a value is
        missing or has the wrong type.
        """
        count, width = len(choices), self._parts.shape[1]
        texts = [slot.texts(values[slot.column]) for slot in self.slots]
        places = (self._parts + self._slots_before * (count - 1))[choices]
        places += self._is_slot[choices] * np.arange(count)[:, None]
        indexes = pa.Array.from_buffers(pa.int64(), places.size, [None, pa.py_buffer(places)])
        pieces = pa.concat_arrays([self._literals, *texts]).take(indexes)
        if pieces.null_count:
            raise ValueError("a column has no value for a placeholder")
        _, offsets, text = pieces.buffers()
        ends = np.frombuffer(offsets, np.int32, places.size + 1)[::width].copy()
        valid = None
        if self._has_nulls:
            valid = pa.py_buffer(np.packbits(self._has_text[choices], bitorder="little"))
        return pa.Array.from_buffers(pa.string(), count, [valid, pa.py_buffer(ends), text])


mixed_templates: Final = lru_cache(256)(MixedTemplates)
