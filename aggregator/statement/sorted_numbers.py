"""Strings that parse as numbers are sorted as numbers only if a number is among the sorted rows.

Otherwise a number in an excluded row would change the order. No plan can know that in advance, so
the first plan sorts strings as text, and fails at the first number. The query then runs again with
a plan that sorts the strings of that field as numbers.

The result type of a call such as ``median(ms)`` is found in the same way. The first plan returns
numbers, and fails at a result that would be a string or a time. The next returns mixed values.
"""

import re
from collections.abc import Iterable
from hashlib import blake2b
from typing import Final

from aggregator.statement.templates import Template
from alder.errors import AlderError
from alder_common.syntax import tree
from alder_common.syntax.nodes import And, Expression, Node

_MESSAGE: Final = "the plan does not fit the values of field "
_FAILURE: Final = re.compile(_MESSAGE + r"([0-9a-f]{16})")
# A cast fails instead of error(), which is volatile and so would not run on the leaves.
_FAILS: Final = "CAST(CASE WHEN a0 THEN a1 END AS BOOLEAN)::DOUBLE"


class _NoNumber(Template, frozen=True):
    """A result of :func:`no_number`."""


def key_of(fields: Iterable[object]) -> str:
    """Identifies some fields in an error, without showing a name that a view may hide."""
    return blake2b(repr(sorted(map(repr, fields))).encode(), digest_size=8).hexdigest()


def no_number(is_number: Expression, key: str) -> Expression:
    """A DOUBLE that is NULL. The query fails where ``is_number`` is true."""
    return _NoNumber.fill(_FAILS, is_number, tree.string(f"Alder: {failure_message(key)}"))


def only_among[N: Node](root: N, condition: Expression) -> N:
    """Ignores the numbers in rows that an aggregate's FILTER drops."""

    def restrict(node: _NoNumber) -> _NoNumber:
        is_number, message = node.arguments
        return node.replace(arguments=(And((condition, is_number)), message))

    return tree.replace_outermost(root, _NoNumber, restrict)


def failure_message(key: str) -> str:
    """The error that makes a query run again."""
    return _MESSAGE + key


def failed_key(error: AlderError) -> str | None:
    """The key of the fields whose values did not fit a plan; None for any other error."""
    match = _FAILURE.search(error.message)
    return match and match[1]
