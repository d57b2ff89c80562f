"""Values that make a query fail on a row that it would misread, such as ``"1,200"`` in a sum."""

from aggregator.statement.templates import fill_template
from alder_common.syntax import tree
from alder_common.syntax.nodes import Expression, Node


class Checked(Expression, frozen=True):
    """``value``, except that the query fails in the rows where ``problem`` is a message.

    In a condition, :mod:`aggregator.planning.row_checks` spares the rows that other conditions
    exclude. ``spellings``: the check is dropped if the statement names all of these fields.
    ``equals_nothing``: such a row can't equal any constant, so a lookup need not fail on it.
    """

    value: Expression
    problem: Expression
    spellings: frozenset[str] = frozenset()
    equals_nothing: bool = False

    def lower(self) -> Node:
        return fail_on(self.problem, self.value)


def fail_on(problem: Expression, result: Expression) -> Expression:
    """``result``, except that the query fails where ``problem`` is a message instead of NULL."""
    # A cast fails instead of error(), which is volatile and so would not run on the leaves.
    template = "CASE WHEN CAST('Alder: ' || a0 AS BOOLEAN) IS NULL THEN a1 END"
    return fill_template(template, problem, result)


def without_checks[N: Node](root: N) -> N:
    """An expression in which a value that can't be read is NULL."""
    return tree.replace_all(root, Checked, lambda node: tree.named(node.value, node.alias))
