"""``current_user()``, ``current_claim(name)`` and ``current_claim_list(name)``.

The calls are replaced by the reader's values after views are expanded and before names are bound.
So nothing in the reader's statement can shadow them. They are values of the statement's shape like
any literal: conditions on them use indexes, and readers share a plan, into which each query fills
its own values. Leaves cache partials and results by SQL that contains the values.

``current_user`` without parentheses parses as a column name. A view or saved query is stored with
the parentheses, so that a document with such a field can't decide who reads it. Elsewhere, and in
the definitions of earlier releases, a column of that name comes first.
"""

import uuid
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from aggregator.functions.allowed import CURRENT_CLAIM, CURRENT_CLAIM_LIST, CURRENT_USER, OF_READER
from aggregator.statement import dialect, memberships
from alder.auth.model import Identity
from alder.common_errors import invalid
from alder.sql.tokens import Token, tokens
from alder_common.auth.claims import claim_text, claim_texts
from alder_common.syntax import tree
from alder_common.syntax.nodes import Expression, Function, Node, Order, Query, Select, Star
from alder_common.syntax.printing import to_sql

Use = tuple[str, str]
"""A function and the claim that it reads; "" for none."""
Value = str | tuple[str, ...] | None
Strings = Sequence[Expression] | None
"""A node for each string of a value; None for NULL."""
BARE_USER: Final[Use] = "", ""
"""``current_user`` without parentheses, which may turn out to be a column."""


def uses(nodes: Iterable[Node]) -> tuple[Use, ...]:
    """Lists what a statement reads of its reader. Raises AlderError for an invalid call."""
    return tuple(sorted(set(filter(None, map(_use, nodes)))))


def value_of(use: Use, reader: Identity) -> Value:
    """The value for one reader; None if the reader has no such claim, or is not a user."""
    function, claim = use
    if not claim:
        return reader.user or None
    return (claim_text if function == CURRENT_CLAIM else claim_texts)(reader.claims, claim)


def fill_reader_values(query: Query, values: Mapping[Use, Strings]) -> Query:
    """Replaces the calls. The binder decides what a bare ``current_user`` means."""

    def with_name(item: Expression) -> Expression:
        # A default name is the expression's text, which must not vary with the reader. The results
        # of COLUMNS(...) and * REPLACE (...) keep the names of the columns.
        has_names = any(star.is_columns or star.replacements for star in tree.find_all(Star, item))
        if item.alias or has_names or not tree.calls(item, OF_READER):
            return item
        is_user = tree.function_name(item) == CURRENT_USER
        return tree.named(item, CURRENT_USER if is_user else to_sql(item))

    def fill(node: Node) -> Node:
        if isinstance(node, Expression):
            if (use := _use(node)) and use != BARE_USER:
                return tree.named(
                    _build_value(values[use], use[0] == CURRENT_CLAIM_LIST), node.alias
                )
            node = _with_elements(node, values)
        elif isinstance(node, Order) and tree.function_name(node.expression) in OF_READER:
            # DuckDB refuses to sort by a plain string literal.
            node = node.replace(expression=tree.cast(node.expression, "VARCHAR"))
        elif isinstance(node, Select):
            node = node.replace(items=list(map(with_name, node.items)))
        return tree.map_children(node, fill)

    return tree.replace_outermost(query, Node, fill)


def _with_elements(node: Expression, values: Mapping[Use, Strings]) -> Expression:
    """Rewrites a membership test on a list claim to an IN list, which can use indexes."""
    searched = memberships.list_of(node)
    listed = searched or memberships.find_unnested_list(node)
    use = None if listed is None else _use(listed)
    if use is None or use[0] != CURRENT_CLAIM_LIST:
        return node
    if (strings := values[use]) is None:
        # DuckDB takes a NULL list for an empty one here, so `x <> ALL(...)` would show all rows.
        return tree.named(tree.cast(tree.NULL, "BOOLEAN"), node.alias)
    return (searched and memberships.in_elements(node, strings)) or node


def with_explicit_user(sql: str) -> str:
    """Adds parentheses to each unquoted ``current_user`` that is an expression of a valid SELECT.

    The parser decides which ones are: it gets the text with a unique name in place of each.
    """
    if CURRENT_USER not in sql.lower():
        return sql
    words = (one for one in tokens(sql) if one.word == CURRENT_USER.upper())
    probes = {one: f"u{uuid.uuid4().hex}" for one in words}
    query = dialect.parse_dialect(_replace_calls(sql, probes)).node
    names = set(map(_bare_name, tree.walk(query)))
    return _replace_calls(sql, {one: f"{one.text}()" for one in probes if probes[one] in names})


def _bare_name(node: Node) -> str:
    """The name in an unqualified column reference, or before the dot in ``name.lower()``."""
    parts = node.qualifier if isinstance(node, Function) else tree.names_of(node)
    return parts[0] if len(parts) == 1 else ""


def _replace_calls(sql: str, texts: Mapping[Token, str]) -> str:
    parts, end = [], 0
    for token, text in texts.items():
        parts += [sql[end : token.begin], text]
        end = token.end
    return "".join(parts) + sql[end:]


def _use(node: Node) -> Use | None:
    if not isinstance(node, Function) or node.name not in OF_READER:
        return BARE_USER if _bare_name(node).lower() == CURRENT_USER else None
    function, is_plain = node.name, not node.qualifier
    match [tree.literal(argument) for argument in node.arguments]:
        case [] if is_plain and function == CURRENT_USER:
            return function, ""
        case [("STRING", str(claim))] if is_plain and claim and function != CURRENT_USER:
            return function, claim
    if function == CURRENT_USER:
        raise invalid("current_user takes no arguments; write current_user()")
    raise invalid(f"{function} needs a claim's name as a string literal: {function}('tenant')")


def strings_of(value: Value) -> Strings:
    """The literal for each string of one of the reader's values."""
    return (
        None if value is None else [*map(tree.string, [value] if isinstance(value, str) else value)]
    )


def literal_of(user: Value) -> Expression:
    """The literal for the reader's name."""
    return _build_value(strings_of(user), is_list=False)


def _build_value(strings: Strings, is_list: bool) -> Expression:
    if strings is None:
        return tree.cast(tree.NULL, "VARCHAR[]" if is_list else "VARCHAR")
    if not is_list:
        return strings[0]
    listed = tree.function(memberships.LIST, *strings)
    return listed if strings else tree.cast(listed, "VARCHAR[]")
