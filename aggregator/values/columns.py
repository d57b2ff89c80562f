"""Columns of collections as values: a path with several types is one column for each of them."""

from dataclasses import replace
from typing import Final

from aggregator.statement import tree
from aggregator.statement.names import Field
from aggregator.statement.scope import Bindings, Reference
from aggregator.values.families import Family, family_of
from aggregator.values.value import Parts, Readings, Value
from alder.catalog.field_types import single_sql_type
from alder.sql.text_times import sorts_as_bytes

_TIMES: Final = frozenset({"timestamp", "timestamp_ns", "date"})


class Columns:
    """Gives the values of bound columns."""

    def __init__(self, bindings: Bindings, readings: Readings) -> None:
        self._bindings = bindings
        self._readings = readings

    def value(self, node: tree.Node) -> Value | None:
        """The value of a bound column; None for a name that the engine resolves."""
        found = self._bindings.field_at(node)
        if found is None:
            return None
        reference, entry = found
        family = family_of(entry.sql_type)
        if len(entry.types) < 2 or family not in {Family.MIXED, Family.NUMBER}:
            whole = self._readings.whole(node, family)
            return replace(whole, equal=self._equal(node, entry.types)) if entry.types else whole
        if entry.overflow:
            if family is Family.NUMBER:
                return Value(node, family)
            document = self._column(reference, Field(entry.path, "JSON"))
            return replace(self._readings.whole(document, Family.JSON), node=node)
        return self._by_type(node, family, reference, entry)

    def sort_key(self, node: tree.Node) -> tree.Node | None:
        """What a column of strings is ordered by; None if that is the column itself."""
        found = self._bindings.field_at(node)
        if found is None or found[1].types != ("string",):
            return None
        spellings = self._bindings.spellings(found[0].collection, found[1].path)
        return None if sorts_as_bytes(spellings) else self._readings.sort_key(node, spellings)

    def _equal(self, column: tree.Node, types: tuple[str, ...]) -> tree.Node | None:
        match types:
            case ("int",):
                return tree.cast(column, "VARCHAR")
            case ("float",):
                return self._readings.equal_double(column)
        return None

    def _by_type(
        self, node: tree.Node, family: Family, reference: Reference, entry: Field
    ) -> Value:
        numbers, times, texts, equal = [], [], [], []
        string = None
        remaining: list[tree.Node] = []
        others = list(entry.types)
        for tag in entry.types:
            if tag != "string" and tag not in _TIMES and not _is_number(tag):
                continue
            others.remove(tag)
            column = self._column(reference, _of_types(entry, single_sql_type(tag), [tag]))
            text = tree.cast(column, "VARCHAR")
            if tag == "string":
                string = text = column
                equal.append(column)
            elif tag in _TIMES:
                times.append(column)
                remaining.append(text)
                equal.append(text)
            else:
                numbers.append(column)
                equal.append(self._readings.equal_double(column) if tag == "float" else text)
            texts.append(text)
        if others:
            other = self._column(reference, _of_types(entry, "JSON", others))
            texts.append(self._readings.json_text(other))
            equal.append(texts[-1])
            remaining.append(texts[-1])
        rest = tree.first_of(remaining) if remaining else None
        parts = Parts(tree.first_of(texts), tuple(numbers), tuple(times), string, rest)
        return Value(node, family, parts, tree.first_of(equal))

    def _column(self, reference: Reference, entry: Field) -> tree.Node:
        return tree.column(reference.alias, self._bindings.column(reference, entry))


def drop_unused(bindings: Bindings, statement: tree.Node) -> None:
    """Removes the columns that a statement does not read from their references."""
    used = tree.last_names(statement)
    for reference in bindings.references:
        for entry, name in list(reference.columns.items()):
            if name not in used:
                del reference.columns[entry]


def _of_types(entry: Field, sql_type: str, types: list[str]) -> Field:
    """The values of a field that have one of these stored types."""
    others = tuple(tag for tag in entry.types if tag not in types)
    return Field(entry.path, sql_type, tuple(types), others=others)


def _is_number(tag: str) -> bool:
    return family_of(single_sql_type(tag)) is Family.NUMBER
