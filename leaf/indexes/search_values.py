"""The values of a condition, in the forms in which indexes search for them.

A condition may have 100,000 values, such as the keys of a join, and a query searches every segment
for them. So each form is computed only once for a query.
"""

from collections.abc import Callable, Hashable, Sequence
from functools import cached_property
from typing import Any

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from leaf.format.hashing import hash_values
from leaf.format.zonemap import STRING_CHARACTERS
from leaf.indexes.base import Scalar


class SearchValues(tuple[Scalar, ...]):
    """A tuple of values. The properties require that it has only strings or only numbers."""

    @classmethod
    def of(cls, values: Sequence[Scalar]) -> SearchValues:
        """Wraps the values, unless they are wrapped already."""
        return values if isinstance(values, SearchValues) else cls(values)

    def converted(
        self, key: Hashable, convert: Callable[[], Sequence[Scalar] | None]
    ) -> SearchValues | None:
        """Returns the result of ``convert``, which is called only once for each ``key``."""
        known: dict[Hashable, SearchValues | None] = vars(self).setdefault("_converted", {})
        if key not in known:
            values = convert()
            known[key] = None if values is None else SearchValues(values)
        return known[key]

    def extremes(self) -> tuple[Any, Any]:
        """The first and the last of the :attr:`truncated` values."""
        if len(self) > 1:
            return self.truncated.item(0), self.truncated.item(-1)
        only = self[0][:STRING_CHARACTERS] if isinstance(self[0], str) else self[0]
        return only, only

    @cached_property
    def ordered(self) -> NDArray[Any]:
        """The distinct values, ascending: int64, float64, or Python strings."""
        if isinstance(self[0], str):
            return np.asarray(sorted(set(self)), dtype=object)
        return np.asarray(self) if len(self) == 1 else np.unique(np.asarray(self))

    @cached_property
    def integers(self) -> NDArray[np.int64]:
        """Those of the :attr:`ordered` numbers that an integer column can have."""
        numbers = self.ordered
        if numbers.dtype.kind == "f":
            numbers = numbers[(numbers == np.floor(numbers)) & (np.abs(numbers) < 2.0**63)]
        return numbers.astype(np.int64)

    @cached_property
    def strings(self) -> pa.Array:
        """The :attr:`ordered` strings as an Arrow array."""
        return pa.array(self.ordered, pa.string())

    @cached_property
    def truncated(self) -> NDArray[Any]:
        """The :attr:`ordered` values, with strings shortened like the bounds of a zone map."""
        if not isinstance(self[0], str):
            return self.ordered
        return np.asarray([one[:STRING_CHARACTERS] for one in self.ordered], dtype=object)

    @cached_property
    def hashes(self) -> NDArray[np.int64]:
        """The distinct hashes of the values as a hash index computes them, ascending."""
        values = self.strings if isinstance(self[0], str) else pa.array(self.integers)
        return np.unique(hash_values(values)).astype(np.int64)
