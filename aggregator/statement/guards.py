"""Guards make the query of an UPDATE, DELETE or ERASE fail on a row that it would misread.

They add to the checks of all queries (:mod:`aggregator.statement.checked`), because a write can't
be taken back.
"""

from aggregator.statement.checked import fail_on
from aggregator.statement.security import is_volatile
from aggregator.statement.templates import fill_template
from alder_common.syntax import tree
from alder_common.syntax.nodes import Expression, Node, Subquery


class Overwrite(Expression, frozen=True):
    """Asks the binder for a guard against coercions in ``new`` that fail where ``old`` is set."""

    old: Expression
    new: Expression

    def lower(self) -> Node:
        return tree.function("row", self.old, self.new)


class GuardedComparison(Expression, frozen=True):
    """A comparison whose result means nothing in the rows where ``is_mismatch`` is true."""

    comparison: Expression
    is_mismatch: Expression
    message: str

    def lower(self) -> Node:
        return fail_if(self.is_mismatch, tree.string(self.message), self.comparison)


def fail_if(condition: Expression, reason: Expression, result: Expression) -> Expression:
    """``result``, except that a write fails for this reason where the condition is true."""
    return fail_on(tree.when(condition, reason), result)


def guard_matches(where: Expression | None) -> Expression | None:
    """Makes a WHERE fail only for the rows that it selects because of a mismatched comparison.

    ``a AND guarded(b)`` becomes ``a AND b AND fail_if(a AND b AND mismatch)``. So indexes still
    serve ``b``, and an odd value in a row that the statement leaves alone does not stop it.
    """
    conditions = tree.conjuncts(where)
    plain = [one if is_volatile(one) else _rewrite(one, strict=False) for one in conditions]
    cheap = [one for one in plain if not (is_volatile(one) or tree.contains(one, Subquery))]
    guards = []
    for guarded, condition in zip(conditions, plain, strict=True):
        if guarded != condition:
            is_unsure = fill_template("a0 IS NOT TRUE", _rewrite(guarded, strict=True))
            is_misread = tree.conjunction([*dict.fromkeys([*cheap, condition]), is_unsure])
            messages = dict.fromkeys(
                one.message for one in tree.find_all(GuardedComparison, guarded)
            )
            message = tree.string("; or because ".join([*messages][:3]))
            guards.append(fail_if(is_misread or is_unsure, message, tree.TRUE))
    return tree.conjunction([*plain, *guards]) if guards else where


def _rewrite(condition: Expression, strict: bool) -> Expression:
    """Removes the guards. If ``strict`` is true, a mismatched comparison is NULL."""

    def unguard(node: GuardedComparison) -> Expression:
        template = "CASE WHEN a0 THEN NULL ELSE a1 END"
        made = (
            fill_template(template, node.is_mismatch, node.comparison)
            if strict
            else node.comparison
        )
        return tree.named(made, node.alias)

    return tree.replace_all(condition, GuardedComparison, unguard)
