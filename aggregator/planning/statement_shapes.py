"""Shapes: one plan for all statements that differ only in values compared with columns.

A value is taken out of the WHERE if it stands alone on one side of a comparison, with a column on
the other side whose type takes every value of that kind. The statement is planned with a
placeholder instead, and each query fills in its own values. A placeholder is an ordinary literal
that the statement contains nowhere else, so the planner needs no special case. Any other value may
influence the plan, so it stays in the statement.
"""

import json
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

import orjson

from aggregator.binding.binder import Bound
from aggregator.reads.plan import Plan
from aggregator.statement import tree
from aggregator.values.families import spelled_time
from alder.v1 import leaf_pb2

Literal = tuple[str, str]
"""Kind and text of a literal, as from :func:`aggregator.statement.tree.literal`."""

SLOTS_MAX: Final = 10_000
_COMPARISONS: Final = frozenset(
    {
        "COMPARE_EQUAL",
        "COMPARE_NOTEQUAL",
        "COMPARE_LESSTHAN",
        "COMPARE_LESSTHANOREQUALTO",
        "COMPARE_GREATERTHAN",
        "COMPARE_GREATERTHANOREQUALTO",
    }
)
_CONNECTIVES: Final = frozenset({"CONJUNCTION_AND", "CONJUNCTION_OR", "OPERATOR_NOT"})
_TYPES: Final[Mapping[str, frozenset[str]]] = {
    "STRING": frozenset({"VARCHAR"}),
    "INTEGER": frozenset({"INTEGER", "BIGINT", "DOUBLE"}),
}
_SLOT: Final = "SLOT"
_TEXT_PLACEHOLDER: Final = "alder value "
_NUMBER_PLACEHOLDER: Final = 8_731_559_204_610_000
_INTEGER_MAX: Final = 1 << 53
_PLACEHOLDER: Final = re.compile(
    rf"""(['"]){_TEXT_PLACEHOLDER}(\d+)\1|\b{_NUMBER_PLACEHOLDER // 10_000}(\d{{4}})\b"""
)
"""Numbers that are placeholders or values are exact as DOUBLE, so they all compare alike."""


@dataclass(frozen=True, slots=True)
class Shape:
    """A statement without some of its values; equal shapes have equal ``text``.

    ``values``: what was taken out: literals, or names of parameters. ``parameters``: the names of
    those that occur elsewhere, too.
    """

    text: str
    node: tree.Node
    values: tuple[Literal | str, ...]
    parameters: frozenset[str]


def shape_of(sql: str, node: tree.Node) -> Shape:
    """The shape of a statement."""
    where = node.get("where_clause")
    values: list[Literal | str] = []
    if node.get("type") == "SELECT_NODE" and where is not None:
        taken = {**node, "where_clause": _without_values(where, values)}
    if not values or len(values) > SLOTS_MAX:
        return as_written(sql, node)
    text = json.dumps(_without_places(taken))
    if holds_placeholder(text):  # Escapes could hide it in the SQL.
        return as_written(sql, node)
    return Shape(text, taken, tuple(values), _parameters(taken))


def as_written(sql: str, node: tree.Node) -> Shape:
    """The shape that stands for one statement alone."""
    return Shape(sql, node, (), _parameters(node))


def kinds(values: Sequence[Literal]) -> str | None:
    """The kinds of the values, on which the plan depends; None if it may depend on more."""
    return "".join([kind[0] for kind, _ in values]) if all(map(_can_be_replaced, values)) else None


def holds_placeholder(text: str) -> bool:
    """True if a text may contain something that looks like a placeholder."""
    return _lookalikes(text) > 0


def _lookalikes(text: str) -> int:
    digits = str(_NUMBER_PLACEHOLDER // 10_000)
    return text.count(_TEXT_PLACEHOLDER) + text.replace("_", "").count(digits)


def with_placeholders(shape: Shape, values: Sequence[Literal]) -> tree.Node:
    """The statement with a placeholder for each value."""
    return _filled(shape, lambda slot: _placeholder(slot, values[slot][0]))


def whole(shape: Shape, values: Sequence[Literal | tree.Node]) -> tree.Node:
    """The statement with its values."""

    def value(slot: int) -> tree.Node:
        found = values[slot]
        return found if isinstance(found, dict) else tree.constant(*found)

    return _filled(shape, value)


def fits_any_value(bound: Bound) -> bool:
    """True if each placeholder is compared with a column that takes any value of its kind.

    Binding makes new texts and names. A value that was filled into one would be read as SQL.
    """
    placeholders = sum(_slot_of(part) is not None for part in tree.walk(bound.node))
    return placeholders == _lookalikes(json.dumps(bound.node)) and all(
        _fits(column, value, bound)
        for part in tree.walk(bound.node)
        for column, value in _pairs(part)
        if _slot_of(value) is not None
    )


class Template:
    """A plan with placeholders."""

    def __init__(self, plan: Plan) -> None:
        self._plan = plan
        self._sql = _Text(plan.sql)
        self._reads = [
            (read, _Fragment(read.fragment), None if read.count is None else _Fragment(read.count))
            for read in plan.reads
        ]
        self._broadcasts = [(table, Template(other)) for table, other in plan.broadcasts]
        self._colocated = [(table, Template(other)) for table, other in plan.colocated]

    def filled(self, values: Sequence[Literal]) -> Plan:
        """The plan for these values, which have the same kinds as the placeholders."""
        quoted = [_in_sql(value) for value in values]
        in_json = [_in_json(value) for value in values]
        reads = tuple(
            replace(
                read,
                fragment=fragment.filled(quoted, in_json),
                count=None if count is None else count.filled(quoted, in_json),
            )
            for read, fragment, count in self._reads
        )
        return replace(
            self._plan,
            reads=reads,
            sql=self._sql.filled(quoted),
            broadcasts=tuple((table, other.filled(values)) for table, other in self._broadcasts),
            colocated=tuple((table, other.filled(values)) for table, other in self._colocated),
        )


class _Text:
    """A text, split at its placeholders."""

    def __init__(self, text: str) -> None:
        self._parts: list[str] = []
        self._slots: list[int] = []
        end = 0
        for match in _PLACEHOLDER.finditer(text):
            self._parts += [text[end : match.start()], ""]
            self._slots.append(int(match[2] or match[3]))
            end = match.end()
        self._parts.append(text[end:])

    @property
    def slot(self) -> int | None:
        """The number of the placeholder if it is all of the text."""
        return self._slots[0] if self._parts == ["", "", ""] else None

    def filled(self, values: Sequence[str]) -> str:
        parts = list(self._parts)
        parts[1::2] = [values[slot] for slot in self._slots]
        return "".join(parts)


class _Terms:
    """Terms for indexes with placeholders among their values."""

    def __init__(self, terms: Sequence[leaf_pb2.Term]) -> None:
        self._texts = [[_Text(value) for value in term.values_json] for term in terms]
        self._slots = [[text.slot for text in texts] for texts in self._texts]

    def fill(self, terms: Sequence[leaf_pb2.Term], values: Sequence[str]) -> None:
        for term, texts, slots in zip(terms, self._texts, self._slots, strict=True):
            term.values_json.extend(
                text.filled(values) if slot is None else values[slot]
                for text, slot in zip(texts, slots, strict=True)
            )


class _Fragment:
    """A fragment with placeholders in its SQL, terms and conditions."""

    def __init__(self, fragment: leaf_pb2.Fragment) -> None:
        self._bare = _without_texts(fragment)
        self._sql = _Text(fragment.sql)
        self._terms = _Terms(fragment.terms)
        self._conditions = [
            (_Text(condition.value.sql), _Terms(condition.terms))
            for condition in fragment.aggregation.conditions
        ]

    def filled(self, quoted: Sequence[str], in_json: Sequence[str]) -> leaf_pb2.Fragment:
        fragment = leaf_pb2.Fragment()
        fragment.CopyFrom(self._bare)
        fragment.sql = self._sql.filled(quoted)
        self._terms.fill(fragment.terms, in_json)
        if self._conditions:
            made = zip(fragment.aggregation.conditions, self._conditions, strict=True)
            for condition, (sql, terms) in made:
                condition.value.sql = sql.filled(quoted)
                terms.fill(condition.terms, in_json)
        return fragment


def _without_texts(fragment: leaf_pb2.Fragment) -> leaf_pb2.Fragment:
    """The fragment without the fields that are filled in."""
    bare = leaf_pb2.Fragment()
    bare.CopyFrom(fragment)
    bare.ClearField("sql")
    conditions = bare.aggregation.conditions if bare.HasField("aggregation") else []
    for terms in (bare.terms, *(condition.terms for condition in conditions)):
        for term in terms:
            term.ClearField("values_json")
    return bare


def _without_values(node: tree.Node, values: list[Literal | str]) -> tree.Node:
    """A condition with numbered slots in the place of its values, which go to ``values``."""

    def take(child: tree.Node) -> tree.Node:
        value = tree.literal(child) or child.get("identifier")
        if value is None:
            return child
        values.append(value)
        return {"class": _SLOT, "type": _SLOT, "slot": len(values) - 1}

    kind = str(node.get("type"))
    if kind in _CONNECTIVES:
        children = [_without_values(child, values) for child in node["children"]]
        return {**node, "children": children}
    if kind == "COMPARE_IN" and _is_name(node["children"][0]):
        first, *others = node["children"]
        return {**node, "children": [first, *map(take, others)]}
    if kind == "COMPARE_BETWEEN" and _is_name(node["input"]):
        return {**node, "lower": take(node["lower"]), "upper": take(node["upper"])}
    if kind in _COMPARISONS and _is_name(node["left"]):
        return {**node, "right": take(node["right"])}
    if kind in _COMPARISONS and _is_name(node["right"]):
        return {**node, "left": take(node["left"])}
    return node


def _parameters(node: tree.Node) -> frozenset[str]:
    parts = tree.walk(node)
    return frozenset(part["identifier"] for part in parts if part.get("class") == "PARAMETER")


def _is_name(node: tree.Node) -> bool:
    return node.get("type") == "COLUMN_REF"


def _pairs(node: tree.Node) -> list[tuple[tree.Node, tree.Node]]:
    """The two sides of each comparison in a node, both ways round."""
    match str(node.get("type")):
        case "COMPARE_IN":
            first, *others = node["children"]
            return [(first, other) for other in others]
        case "COMPARE_BETWEEN":
            return [(node["input"], node["lower"]), (node["input"], node["upper"])]
        case kind if kind in _COMPARISONS:
            return [(node["left"], node["right"]), (node["right"], node["left"])]
    return []


def _fits(column: tree.Node, value: tree.Node, bound: Bound) -> bool:
    if not _is_name(column):
        return False
    entry = bound.bindings.field_of(column["column_names"][-1])
    found = tree.literal(value)
    return entry is not None and found is not None and entry.sql_type in _TYPES[found[0]]


def _filled(shape: Shape, value: Callable[[int], tree.Node]) -> tree.Node:
    def change(node: tree.Node) -> tree.Node:
        if node.get("type") == _SLOT:
            return value(node["slot"])
        return tree.mapped(node, change)

    if not shape.values:
        return shape.node
    return {**shape.node, "where_clause": change(shape.node["where_clause"])}


def _placeholder(slot: int, kind: str) -> tree.Node:
    text = f"{_TEXT_PLACEHOLDER}{slot}" if kind == "STRING" else str(_NUMBER_PLACEHOLDER + slot)
    return tree.constant(kind, text)


def _slot_of(node: tree.Node) -> str | None:
    found = tree.literal(node)
    if found is None or found[0] not in _TYPES:
        return None
    return found[1] if _PLACEHOLDER.fullmatch(_in_sql(found)) else None


def _can_be_replaced(value: Literal) -> bool:
    kind, text = value
    if kind == "STRING":
        return text.isprintable() and spelled_time(text) is None
    return kind == "INTEGER" and len(text) < 18 and abs(int(text)) < _INTEGER_MAX


def _in_sql(value: Literal) -> str:
    kind, text = value
    return "'" + text.replace("'", "''") + "'" if kind == "STRING" else text


def _in_json(value: Literal) -> str:
    kind, text = value
    return orjson.dumps(text).decode() if kind == "STRING" else str(int(text))


def _without_places(node: tree.Node) -> tree.Node:
    places = ("query_location", "query_location_length")
    kept = {key: value for key, value in node.items() if key not in places}
    return tree.mapped(kept, _without_places)
