"""Finds aggregates for which any few groups are a correct result: a LIMIT without ORDER BY."""

from typing import Final

from aggregator.planning.aggregate_plan import Split
from aggregator.planning.aggregate_splitter import GROUPS
from aggregator.reads.direct_finish import final_select
from aggregator.reads.fragments import build_row_read
from aggregator.reads.plan import AnyGroups
from aggregator.statement.scope import Bindings, Reference
from alder.rpc.plan_classes import PlanClass
from alder_common.catalog import members
from alder_common.syntax import tree
from alder_common.syntax.nodes import Limit, Select

_SAMPLE_ROWS: Final = 8192
_GROUPS_MAX: Final = 1000
_KEYS_MAX: Final = 4
_INDEXED: Final = frozenset({"BIGINT", "VARCHAR"})


def any_groups(split: Split, bindings: Bindings, reference: Reference) -> AnyGroups | None:
    """None unless each value of a stored key gives at least one row of the result."""
    outer = split.outer
    if outer.limit is None or outer.orders or split.sets or split.distribution.incremental:
        return None
    # A plain SELECT DISTINCT groups by its select list, so it drops no group.
    end = final_select(outer if split.whole.groups else outer.replace(distinct=None), GROUPS)
    if end is None or not end.limit or end.offset + end.limit > _GROUPS_MAX:
        return None
    keys = [
        name
        for field, name in reference.columns.items()
        if name in dict(split.column_keys) and field.sql_type in _INDEXED and field.types
        if not (field.overflow or members.is_member(field.path))
    ]
    if not keys:
        return None
    ending = Select([], limit=Limit(tree.integer(_SAMPLE_ROWS)))
    sample = build_row_read(
        PlanClass.ROWS, bindings, reference, split.where, ending, keys[:_KEYS_MAX]
    )
    return AnyGroups(end.offset + end.limit, sample)
