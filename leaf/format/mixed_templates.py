"""Fills in the templates of some rows, however many different templates they have.

For few rows each template is a format string, because the calls to Arrow would cost more than the
work. For more rows, all pieces of text are put into one array: the literal ones, and then the
values of each placeholder. One `take` copies them in the order of the result.
"""

from collections.abc import Mapping, Sequence
from functools import cached_property, lru_cache
from operator import itemgetter
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from leaf.format.document_templates import Slot, Template
from leaf.format.value_texts import slot_texts, strings_from

PYTHON_ROWS_MAX: Final = 128
_MISSING: Final = "a column has no value for a placeholder"


class SlotTexts:
    """The values of some rows as JSON, for each placeholder. Raises pa.ArrowException."""

    def __init__(self, slots: Sequence[Slot], values: Mapping[str, pa.Array], rows: int) -> None:
        self.is_few: Final = rows <= PYTHON_ROWS_MAX
        self.lists: Final = {
            one: slot_texts(one, values[one.column]) for one in slots if self.is_few
        }
        self.arrays: Final = {
            one: one.texts(values[one.column]) for one in slots if not self.is_few
        }

    def joined(self, slot: Slot) -> bytes:
        """All texts of a placeholder, and perhaps other bytes."""
        if self.is_few:
            return b"".join(filter(None, self.lists[slot]))
        return bytes(self.arrays[slot].buffers()[2] or b"")


class MixedTemplates:
    """Some templates, ready to be filled in together."""

    def __init__(self, templates: tuple[Template, ...]) -> None:
        self._templates = templates
        self.slots: Final = [*dict.fromkeys(slot for one in templates for slot in one.slots)]
        self.columns: Final = [*dict.fromkeys(slot.column for slot in self.slots)]
        self.spare_columns: Final = len(self.columns) - max(len(one.columns) for one in templates)
        """How many more columns the templates use together than the widest one does."""
        self._formats = [*map(_format_string, templates)]
        places = {slot: at for at, slot in enumerate(self.slots, 1)}
        used = [[places[part] for part in one.parts if isinstance(part, Slot)] for one in templates]
        self._arguments = [itemgetter(*own) if own else itemgetter(slice(0)) for own in used]

    def fill(self, choices: Sequence[int], texts: SlotTexts) -> pa.Array:
        """The text of each row. ``choices`` has the index of each row's template.

        A template without parts gives null. Raises ValueError if a value is missing.
        """
        formats, arguments, valid = self._formats, self._arguments, None
        if not all(formats):
            has_text = [bool(formats[one]) for one in choices]
            valid = pa.py_buffer(np.packbits(has_text, bitorder="little"))
        if not texts.is_few:
            return self._fill_arrays(choices, texts.arrays, valid)
        rows = zip(choices, *map(texts.lists.__getitem__, self.slots), strict=True)
        try:
            return strings_from([formats[row[0]] % arguments[row[0]](row) for row in rows], valid)
        except TypeError:
            raise ValueError(_MISSING) from None

    def _fill_arrays(
        self, choices: Sequence[int], texts: Mapping[Slot, pa.Array], valid: pa.Buffer | None
    ) -> pa.Array:
        (literals, parts), count, chosen = self._pieces, len(choices), np.array(choices)
        places = (parts + np.maximum(parts - len(literals), 0) * (count - 1))[chosen]
        places += (parts >= len(literals))[chosen] * np.arange(count)[:, None]
        indexes = pa.Array.from_buffers(pa.int64(), places.size, [None, pa.py_buffer(places)])
        pieces = pa.concat_arrays([literals, *map(texts.__getitem__, self.slots)]).take(indexes)
        if pieces.null_count:
            raise ValueError(_MISSING)
        _, offsets, text = pieces.buffers()
        ends = np.frombuffer(offsets, np.int32, places.size + 1)[:: parts.shape[1]].copy()
        return pa.Array.from_buffers(pa.string(), count, [valid, pa.py_buffer(ends), text])

    @cached_property
    def _pieces(self) -> tuple[pa.Array, NDArray[np.int64]]:
        """The literal texts, and each template's parts as indexes into these and then the slots."""
        templates = self._templates
        texts = (part for one in templates for part in one.parts if isinstance(part, str))
        literals = [*dict.fromkeys(["", *texts])]
        numbers = {part: at for at, part in enumerate([*literals, *self.slots])}
        parts = np.zeros((len(templates), max(1, *(len(one.parts) for one in templates))), np.int64)
        for at, one in enumerate(templates):
            parts[at, : len(one.parts)] = [*map(numbers.__getitem__, one.parts)]
        return pa.array(literals, pa.string()), parts


def _format_string(template: Template) -> bytes:
    parts = ("%b" if isinstance(one, Slot) else one.replace("%", "%%") for one in template.parts)
    return "".join(parts).encode()


mixed_templates: Final = lru_cache(256)(MixedTemplates)
