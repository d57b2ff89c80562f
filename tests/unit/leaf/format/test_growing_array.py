"""A growing array holds all appended values and rarely copies them."""

import pyarrow as pa
import pytest

from leaf.format.growing_array import GrowingArray


@pytest.mark.parametrize("kind", [pa.string(), pa.int16(), pa.int64(), pa.date32()], ids=str)
def test_values_are_appended_in_place_and_earlier_arrays_do_not_change(kind: pa.DataType) -> None:
    values = pa.array(range(1_500), pa.int32()).cast(kind)
    growing, earlier = GrowingArray(kind), []
    for begin in range(0, len(values), 3):
        growing.extend(pa.array([], kind))
        growing.extend(values.slice(begin, 3))
        earlier.append(growing.array)
    assert all(array.equals(values[: 3 * n]) for n, array in enumerate(earlier, 1))
    assert len({array.buffers()[-1].address for array in earlier}) < len(earlier) / 8
