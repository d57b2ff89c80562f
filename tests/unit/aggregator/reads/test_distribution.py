"""Which joins and groups need no exchange, because all rows of a value are on one leaf."""

from dataclasses import replace

import pytest

from aggregator.planning.join_strategy import SMALL_ROWS, JoinLimits, Size, may_colocate
from aggregator.reads.distribution import Distribution, slots_of
from aggregator.statement.names import Field
from alder.catalog.baseline import KeyForm
from alder.catalog.model import Collection, Shard
from alder.v1 import leaf_pb2
from alder_common.syntax import tree

FIELDS = {
    "s": Field("k", "VARCHAR", ("string",)),
    "n": Field("k", "BIGINT", ("int",)),
    "f": Field("k", "DOUBLE", ("float",)),
    "mixed": Field("k", "DOUBLE", ("int", "float")),
    "cut": Field("k", "VARCHAR", ("string",), overflow=True),
    "other": Field("o", "VARCHAR", ("string",)),
}


def collection(*leaves: str) -> Collection:
    width = 4096 // len(leaves)
    shards = tuple(Shard(n, n * width, (n + 1) * width, leaf) for n, leaf in enumerate(leaves))
    return Collection("c", 1, shards=shards)


def distribution(
    *leaves: str, keyed: bool = False, form: KeyForm = KeyForm.VERBATIM
) -> Distribution:
    return Distribution(False, "k", keyed, slots_of(collection(*leaves)), form, FIELDS.get)


def test_adjacent_slot_ranges_of_a_leaf_are_merged() -> None:
    assert slots_of(collection("a", "a", "b", "b")) == slots_of(collection("a", "b"))
    assert slots_of(collection("a", "b", "a", "b")) != slots_of(collection("a", "b"))


@pytest.mark.parametrize("column", ["s", "n"])
def test_identically_sharded_columns_are_colocated(column: str) -> None:
    own = distribution("a", "b")
    assert own.together(column, distribution("a", "a", "b", "b"), column)
    assert not own.together(column, distribution("b", "a"), column)
    assert not own.together(column, distribution("a", "b", "c"), column)
    assert not own.together(column, replace(own, slots=()), column)
    assert not own.together(column, replace(own, sharded_by="o"), column)
    assert not own.together(column, own, "other")


def test_key_strings_are_hashed_without_quotes() -> None:
    own, keyed = distribution("a", "b"), distribution("a", "b", keyed=True)
    assert not own.together("s", keyed, "s")
    assert keyed.together("s", keyed, "s")
    assert own.together("n", keyed, "n")
    later = distribution("a", "b", keyed=True, form=KeyForm.TEXT)
    assert not keyed.together("s", later, "s")
    assert keyed.together("n", later, "n")


@pytest.mark.parametrize("column", ["f", "mixed", "cut"])
def test_values_with_several_text_forms_are_not_colocated(column: str) -> None:
    own = distribution("a", "b")
    assert not own.together(column, own, column)
    assert not own.counts_once(tree.column(column))


def test_different_types_are_not_colocated() -> None:
    own = distribution("a", "b")
    assert not own.together("s", own, "n")


def test_collections_on_one_leaf_are_always_colocated() -> None:
    own = replace(distribution("a"), sole=True)
    assert own.together("f", own, "other")
    assert not own.together("f", distribution("b"), "other")


def test_groups_of_the_sharding_column_are_on_one_leaf_except_null() -> None:
    own = distribution("a", "b")
    key = ("k0", tree.column("s"))
    assert own.over([key], []).groups_whole
    assert not own.over([("k0", tree.column("other"))], []).groups_whole
    assert not own.over([key], []).counts_once(tree.column("other"))
    present = leaf_pb2.Term(path="k", operator="not null")
    assert own.over([key], [present]).counts_once(tree.column("other"))
    absent = leaf_pb2.Term(path="k", operator="null")
    assert not own.over([key], [absent]).counts_once(tree.column("other"))


def test_row_counts_decide_on_a_colocated_join() -> None:
    many, limits = Size(SMALL_ROWS + 1, 8), JoinLimits(broadcast_rows_max=10)
    sizes = {"big": many, "beside": many, "few": Size(10, 8), "more": Size(11, 8)}
    assert may_colocate("big", "beside", ["few"], sizes, limits, "")
    assert not may_colocate("big", "beside", ["more"], sizes, limits, "")
    assert not may_colocate("big", "few", [], sizes, limits, "")
    assert may_colocate("big", "few", [], sizes, limits, "colocated")
    assert not may_colocate("big", "beside", [], sizes, limits, "gather")
