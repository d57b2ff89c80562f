"""What the typing of one statement needs to know beyond its expressions."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import reduce
from typing import Final

from aggregator.statement import sorted_numbers
from aggregator.statement.access import MemberRead
from aggregator.statement.bounded_functions import limit_sizes
from aggregator.statement.evaluator import Evaluator
from aggregator.statement.scope import Bindings
from aggregator.values.types import NULL, OTHER, UNKNOWN_ORIGIN, Origin, Type, engine_type, list_of
from aggregator.values.value import Elements, Value
from alder.catalog.field_types import quote
from alder.catalog.sql_types import SqlType
from alder.errors import Reason
from alder_common.catalog import members
from alder_common.sql import lookalikes
from alder_common.sql.inner_strings import JSON_SCALARS, is_inner
from alder_common.sql.spellings import may_begin_with_digit
from alder_common.sql.text_times import ANY, Spellings, merged
from alder_common.syntax import budget, tree
from alder_common.syntax.nodes import ColumnRef, Expression, Lambda, Subquery
from alder_common.syntax.printing import to_sql

UNNAMED: Final = "<expression>"
"""Stands in a message for a value that is no column."""


class Context:
    """The spellings of stored strings, and DuckDB's types, for one statement."""

    def __init__(self, evaluator: Evaluator, bindings: Bindings) -> None:
        self.zone = evaluator.zone
        """If set, stored times are TIMESTAMPTZ. PostgreSQL's dialect sets it even in UTC."""
        self.overrides_zone = False
        """True while a view is bound in UTC, although the statement has another time zone."""
        self.is_postgres = False
        self.is_write = False
        """True in the query of an UPDATE, DELETE or ERASE, but not in the views that it reads."""
        self.guarded_coercions: list[Expression] | None = None
        """If set, a coercion must fail instead of giving NULL, and is added here."""
        self.checks_values = True
        """False while a string that can't be read is meant to be NULL."""
        self.evaluator = evaluator
        self._bindings = bindings
        self._definitions: dict[str, Value] = {}
        self._variables = 0
        self._spent = 0

    @contextmanager
    def in_dialect(self, is_postgres: bool) -> Iterator[None]:
        """Sets the dialect while the query of a statement or view is bound."""
        before = self.is_postgres, self.zone
        self.is_postgres, self.zone = is_postgres, self.evaluator.zone or "UTC" * is_postgres
        try:
            yield
        finally:
            self.is_postgres, self.zone = before

    @contextmanager
    def in_utc(self) -> Iterator[None]:
        """Binds in Alder's dialect and without the statement's time zone."""
        before, self.overrides_zone = self.overrides_zone, True
        try:
            with self.evaluator.in_zone(""), self.in_dialect(False):
                yield
        finally:
            self.overrides_zone = before

    @contextmanager
    def writing(self, is_write: bool) -> Iterator[None]:
        """Sets :attr:`is_write` while a query is bound."""
        before, self.is_write = self.is_write, is_write
        try:
            yield
        finally:
            self.is_write = before

    @contextmanager
    def guarding(self, coercions: list[Expression] | None) -> Iterator[None]:
        """Sets :attr:`guarded_coercions` while an expression is bound."""
        before, self.guarded_coercions = self.guarded_coercions, coercions
        try:
            yield
        finally:
            self.guarded_coercions = before

    @contextmanager
    def unchecked(self) -> Iterator[None]:
        """While coercions are made that neither fail nor guard, because others are tried too."""
        before, self.checks_values = self.checks_values, False
        try:
            with self.guarding(None):
                yield
        finally:
            self.checks_values = before

    def check(self, node: Expression, problem: Expression | None) -> Expression:
        """An expression that fails in the rows where ``problem`` is a message."""
        if problem is None or not self.checks_values:
            return node
        self.measure(problem)
        return self._bindings.check(node, problem)

    def may_have(self, value: Value, key_of: Callable[[str], str], flag: str) -> bool:
        """False if leaves report that no string of a value has a flag of ``lookalikes``."""
        known = value.type
        if known.numeric or (known.tags and known.tags.isdisjoint({"string", members.OTHER})):
            return False
        origins = known.origins or known.text_origins or UNKNOWN_ORIGIN
        if known.stored:  # Its other origins are those of stored times and JSON, not of strings.
            origins = frozenset(one for one in origins if isinstance(one, tuple))
        for origin in origins - {JSON_SCALARS} if known.tags else origins:
            if not isinstance(origin, tuple) or is_inner(origin[1]):
                return True
            flags = self._bindings.spellings(origin[0], key_of(origin[1]))
            if flag in flags or flags >= ANY:
                return True
        return False

    def has_unreadable_dates(self, origins: frozenset[Origin]) -> bool:
        """True if a stored field among these has dates, some in a format that does not sort."""
        for origin in origins:
            if not isinstance(origin, tuple) or is_inner(origin[1]) or members.is_member(origin[1]):
                continue
            if may_begin_with_digit(self._bindings.spellings(*origin)):
                key = lookalikes.order_key(origin[1])
                flags = self._bindings.assumptions.widths(origin[0], key)
                if flags == frozenset({lookalikes.UNREADABLE}):
                    return True
        return False

    def stored_spellings(self, value: Value) -> Spellings:
        """The spellings that a value's stored strings are known to have; none if unknown."""
        found = self.spellings(
            frozenset(one for one in value.type.origins if isinstance(one, tuple))
        )
        return frozenset() if found >= ANY else found

    def spellings(self, origins: frozenset[Origin]) -> Spellings:
        """The spellings of all strings with these origins. The plan then depends on them."""
        found = (
            self._bindings.spellings(*one) if isinstance(one, tuple) else one for one in origins
        )
        return reduce(merged, found, frozenset())

    def has_wide_integers(self, known: Type) -> bool | None:
        """Whether values have stored integers that a DOUBLE would round; None if not known."""
        if known.integers is None:
            return None
        found = {self._bindings.assumptions.widths(*one) for one in known.integers}
        return any(found) or (None if None in found else False)

    def has_sorted_numbers(self, key: str) -> bool:
        """False if the plan may assume that some fields have no number among their sorted rows."""
        known = self._bindings.assumptions.sorted_numbers
        return known is None or key in known

    def refusal_of_mixed(self, name: str, values: Sequence[Value], message: str) -> str:
        """The error for a call whose result is no number after all; "" to return mixed values.

        That error makes the query run again. If it can't, the user gets ``message``.
        """
        known = self._bindings.assumptions.sorted_numbers
        key = sorted_numbers.key_of(
            [name, *(one for value in values for one in value.type.origins)]
        )
        if known is None:
            return message
        return "" if key in known else sorted_numbers.failure_message(key)

    def reads_nanoseconds(self) -> bool:
        """True if the statement, as far as it is bound, reads timestamps with nanoseconds."""
        fields = (one for reference in self._bindings.references for one in reference.columns)
        return any(one.sql.innermost.has_nanoseconds for one in fields)

    def refuse(self, message: str, reason: Reason = Reason.WRONG_TYPE) -> None:
        """Fails the statement once it is bound, because its result could be wrong."""
        self._bindings.refuse(message, reason=reason)

    @property
    def omits_fields(self) -> bool:
        """True if a `*` has left out fields that have no column."""
        return self._bindings.omits_fields

    @property
    def reads_followed_times(self) -> bool:
        """True if the statement, as far as it is bound, reads times of a PostgreSQL table."""
        return self._bindings.reads_followed_times

    def note_word_test(self) -> None:
        """Records that the statement searches for words."""
        self._bindings.has_word_tests = True

    def label(self, value: Value) -> str:
        """The field path or alias of a value that is a column, for messages; else ""."""
        name = value.node.name if isinstance(value.node, MemberRead) else tree.last_name(value.node)
        return self._bindings.user_names().get(name, "")

    def spend(self, nodes: int) -> None:
        """Counts work. Raises AlderError(LIMIT) if the statement has grown too large."""
        budget.spend(nodes)
        self._spent += nodes
        if self._spent > budget.WRITTEN_NODES_MAX:
            raise budget.too_large()

    def measure(self, node: Expression) -> None:
        """Counts the nodes of an expression that is about to be repeated."""
        self.spend(len(tree.walk(node)))

    def define(self, name: str, value: Value) -> None:
        """Records that the generated column ``name`` has the type of ``value``."""
        self._definitions[name] = value

    @contextmanager
    def variables(self, examples: Sequence[Value]) -> Iterator[list[Value]]:
        """Yields the parameters of a lambda, which have the types of ``examples``.

        Parameters are named by their depth, so that equal lambdas have equal trees.
        """
        names = [f"__l{self._variables + number}" for number in range(len(examples))]
        self._definitions.update(zip(names, examples, strict=True))
        self._variables += len(names)
        try:
            yield [Value(tree.column(name), self._definitions[name].type) for name in names]
        finally:
            self._variables -= len(names)

    def mapped(self, listed: Value, change: Callable[[Value], Value]) -> Value:
        """The list in which each element is changed; the same list if nothing changes."""
        elements = Elements.of(listed)
        with self.variables([element_example(elements.source)]) as (variable,):
            element = elements.read(variable.node)
            body = change(element)
        if body.node is element.node:
            return listed
        return transformed(elements.source, variable, body)

    def listed(self, elements: Elements) -> Value:
        """The list of these elements."""
        with self.variables([element_example(elements.source)]) as (variable,):
            body = elements.read(variable.node)
        if body.node is variable.node:
            return elements.source
        return replace(transformed(elements.source, variable, body), elements=lambda: elements)

    def engine_type(self, node: Expression) -> Type:
        """Asks DuckDB for the type of an expression. OTHER if DuckDB rejects the expression."""
        columns: dict[str, str] = {}

        def over_columns(part: Expression, bound: frozenset[str]) -> Expression:
            if isinstance(part, Lambda):
                return part.replace(
                    body=over_columns(part.body, bound | tree.last_names(part.head))
                )
            match part:
                case ColumnRef(names):
                    name = ".".join(names) if ".".join(names) in self._definitions else names[-1]
                case Subquery(typed_as=name) | MemberRead(name=name):
                    pass
                case _:
                    name = ""
            if not name or name in bound:
                return tree.map_operands(part, lambda child: over_columns(child, bound))
            if name not in columns:
                stored = self._bindings.field_of(name)
                columns[name] = stored.sql_type if stored else self._defined_type(name)
            return tree.column(name)

        self.measure(node)
        # DuckDB evaluates constant arguments while it binds a call.
        probe = limit_sizes(over_columns(node, frozenset()))
        sql = to_sql(probe)
        known = {quote(name): sql_type for name, sql_type in sorted(columns.items()) if sql_type}
        if known:
            # The GROUP BY lets the expression mix aggregates with columns.
            nulls = ", ".join(f"NULL::{sql_type} AS {name}" for name, sql_type in known.items())
            sql += f" FROM (SELECT {nulls}) GROUP BY {', '.join(known)}"
        found = self.evaluator.type_of(f"SELECT {sql}")
        return OTHER if found is None else engine_type(found)

    def sql_type(self, value: Value) -> SqlType:
        """A value's type in DuckDB; unknown if DuckDB rejects the expression."""
        return value.type.sql or self.engine_type(value.node).sql

    def _defined_type(self, name: str) -> str:
        value = self._definitions.get(name)
        if value is None:
            return ""
        if not value.type.sql:
            del self._definitions[name]  # A lambda's parameter may be defined by its namesake.
            value = self._definitions[name] = Value(value.node, self.engine_type(value.node))
        return value.type.sql


def transformed(listed: Value, variable: Value, body: Value) -> Value:
    """``list_transform(listed, lambda variable: body)``."""
    function = tree.lambda_of(tree.last_name(variable.node), body.node)
    return Value(tree.function("list_transform", listed.node, function), list_of(body.type))


def element_example(listed: Value) -> Value:
    """A value that has the type of a list's elements."""
    first = tree.operation("INDEX", listed.node, tree.integer(1))
    return Value(first, listed.type.element or NULL)
