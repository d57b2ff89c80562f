"""The value of a field with several stored types, once each of its columns has one SQL type."""

from collections.abc import Sequence

from alder_common.syntax.nodes import Expression, Operator


class MergedColumns(Operator, frozen=True, kw_only=True):
    """A COALESCE of a field's stored columns, each of them converted to ``sql_type``.

    Leaves know these conversions, so they can look up the values in each column's own index.
    ``is_declared``: the conversions are those of a declared type, not the usual coercions.
    """

    sql_type: str
    is_declared: bool = False


class TestsByType(Operator, frozen=True, kw_only=True):
    """A COALESCE of the comparisons of a field's types with literals.

    A leaf that looks up the comparison at the position ``widest`` finds the rows of all of them.
    """

    widest: int


def merge_tests(tests: Sequence[Expression], widest: int) -> Expression:
    """The first of some comparisons that is not NULL."""
    return tests[0] if len(tests) == 1 else TestsByType("COALESCE", tuple(tests), widest=widest)
