"""Row sets behave like Python sets."""

import numpy as np
import volume
from hypothesis import given, settings
from hypothesis import strategies as st

from leaf.format.postings import bits_of
from leaf.indexes import row_sets
from leaf.indexes.row_sets import RowSet

ROWS = 40
fast = settings(max_examples=volume.cases(200))


def of_rows(rows: set[int], kind: str) -> RowSet:
    """Builds a row set in the given representation; ranges are split so that some touch."""
    ascending = np.asarray(sorted(rows), dtype=np.int64)
    if kind == "numbers":
        return row_sets.of_numbers(ascending.astype(np.uint32))
    if kind == "bits":
        return row_sets.of_bits(bits_of(ascending, ROWS))
    return row_sets.of_ranges(ascending, ascending + 1)


KINDS = st.sampled_from(["numbers", "bits", "ranges"])
SETS = st.tuples(st.sets(st.integers(0, ROWS - 1)), KINDS)


@fast
@given(SETS, SETS)
def test_operations_on_two_sets_match_python_sets(
    one: tuple[set[int], str], other: tuple[set[int], str]
) -> None:
    first, second = of_rows(*one), of_rows(*other)
    assert first.count == len(one[0])
    assert first.rows().tolist() == sorted(one[0])
    for found, expected in (
        (first.intersected(second), one[0] & other[0]),
        (first.united(second), one[0] | other[0]),
    ):
        assert found.rows().tolist() == sorted(expected)
        assert found.count == len(expected)
    everything = np.arange(ROWS + 9, dtype=np.uint32)
    assert set(everything[first.holds(everything)].tolist()) == one[0]


@fast
@given(st.lists(SETS, max_size=5))
def test_the_union_of_many_sets_matches_python_sets(drawn: list[tuple[set[int], str]]) -> None:
    found = row_sets.union([of_rows(*one) for one in drawn])
    assert set(found.rows().tolist()) == set().union(*(one for one, _ in drawn))


def test_adjacent_ranges_are_merged() -> None:
    touching = row_sets.of_ranges(np.asarray([0, 5, 9]), np.asarray([5, 7, 12]))
    assert (touching.begins.tolist(), touching.ends.tolist()) == ([0, 9], [7, 12])
    assert row_sets.all_rows(3).rows().tolist() == [0, 1, 2]
    assert row_sets.all_rows(0).count == 0
    assert row_sets.no_rows().intersected(row_sets.all_rows(3)).count == 0
