"""A field's lists of objects as values that are read from member columns.

Leaves send such a list as a list of structs. Binding adds a struct field for each member column
that a value could need, and those that the statement does not use are removed at the end.
"""

from dataclasses import dataclass
from functools import partial

from aggregator.statement.access import MemberRead
from aggregator.statement.member_schema import MemberSchema
from aggregator.statement.names import Field
from aggregator.statement.scope import EMPTY_STRUCT, Bindings, Reference
from aggregator.values import coercions, types
from aggregator.values.value import Elements, Value
from alder.catalog import sql_types
from alder.catalog.sql_types import SqlType
from alder.errors import Reason
from alder_common.catalog import members
from alder_common.syntax import tree
from alder_common.syntax.nodes import Expression

_STRUCTS = types.named_type(f"{EMPTY_STRUCT}[]")


@dataclass(frozen=True, slots=True)
class StoredLists:
    """Reads the lists of one occurrence of a collection."""

    reference: Reference
    bindings: Bindings

    def of_field(self, path: str, tags: frozenset[str], schema: MemberSchema) -> Elements | None:
        """The lists of a field with these stored types; None if their structure is unknown."""
        entry = Field(path, _STRUCTS.sql, (members.LIST,), others=tuple(sorted(tags)))
        name = self.bindings.column(self.reference, entry)
        return self._elements(schema, tree.column(self.reference.alias, name))

    def _elements(self, schema: MemberSchema, node: Expression) -> Elements | None:
        inner = schema.elements()
        if inner.tags() is None:
            return None
        return Elements(Value(node, _STRUCTS), partial(self._value, inner))

    def _value(self, schema: MemberSchema, struct: Expression, refusal: str = "") -> Value:
        """An element, or one of its members, given the struct that stands for the element."""
        [(_, path)] = schema.sources

        def column(tag: str, sql_type: str) -> Expression:
            name = self.bindings.member(self.reference, Field(path, sql_type, (tag,)))
            if refusal:
                self.bindings.refuse(refusal, name, Reason.UNKNOWN_COLUMN)
            return MemberRead(struct, name)

        def member(key: str) -> Value | None:
            _, inner = schema.member(key)
            if inner.tags() is None:
                return None
            return self._value(inner, struct, refusal or schema.refusal(key))

        def elements() -> Elements | None:
            return self._elements(schema, column(members.LIST, _STRUCTS.sql))

        known = types.member_type(schema)
        tags = schema.tags() or {"string"}
        if not tags <= members.SCALARS.keys():
            # DuckDB drops the spaces of the JSON that it extracts.
            text = column(members.TEXT, "JSON")
            node = tree.function("json_extract", text, tree.string("$"))
            present = column(members.OBJECT, "BOOLEAN") if tags == {members.OBJECT} else None
            return Value(node, known, member=member, elements=elements, present=present)
        columns = {sql: column(tag, sql) for tag, sql in members.SCALARS.items() if tag in tags}
        texts = {sql: tree.function("to_json", one) for sql, one in columns.items()}
        parts = {SqlType(sql): one for sql, one in columns.items() if sql != sql_types.BOOLEAN}
        if "BOOLEAN" in texts:
            parts[sql_types.JSON] = texts["BOOLEAN"]
        node, typed = tree.first_of(list(texts.values())), columns.get(known.scalar)
        if known.scalar and len(columns) > 1:
            typed = coercions.number(Value(node, types.JSON, parts))
        return Value(node, known, parts, member, typed=typed, elements=elements)
