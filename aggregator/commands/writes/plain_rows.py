"""Builds the documents of plain VALUES for one collection, if no tailer could refuse them."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

import orjson

from aggregator.commands.writes import plain_json
from aggregator.commands.writes.columns import Fields
from aggregator.commands.writes.plain_json import INSTANT, NULL, Json, NotPlain, Value
from aggregator.commands.writes.plain_values import NOW, PARAMETER, Cell
from alder.catalog import paths
from alder.catalog.model import Collection
from alder.v1.query_pb2 import Parameter

DOCUMENT_BYTES_MAX: Final = 64 << 10
KEYS_MAX: Final = 1_000
DEPTH_MAX: Final = 64
_NAME_CHARACTERS_MAX: Final = 100
_SHOWN_BY_JSON: Final = ("null", "bool", "int", "float", "string", "list<")


def largest_document() -> bytes:
    """A document at all limits of this module. A tailer that accepts it accepts their sizes."""
    members = "".join(f'"k{number}":0,' for number in range(KEYS_MAX))
    nested = '{"k":' * DEPTH_MAX + "0" + "}" * DEPTH_MAX
    return f'{{{members}"k":{nested},"text":"{"x" * DOCUMENT_BYTES_MAX}"}}'.encode()


@dataclass(slots=True)
class Documents:
    """Documents with their type declarations. ``adds_fields``: they may change the schema."""

    values: list[bytes] = field(default_factory=list)
    types: list[str | None] = field(default_factory=list)
    adds_fields: bool = False

    def extend(self, other: Documents) -> None:
        """Adds the documents of another statement."""
        self.values += other.values
        self.types += other.types
        self.adds_fields |= other.adds_fields


class RowFormat:
    """How the columns of one INSERT become documents, for one catalog entry and schema."""

    def __init__(self, collection: Collection, fields: Fields, keys: Sequence[str]) -> None:
        """Raises NotPlain if the collection's rules could refuse or change such rows."""
        settings = collection.settings
        self._paths = [paths.join([key]) for key in keys]
        required = [paths.join([one.name]) for one in settings.columns if one.required]
        required += collection.required_paths
        if (
            settings.converts_records
            or collection.table
            or not all(map(_is_plain_name, keys))
            or len({key.lower() for key in keys}) < len(keys)
            or not set(required) <= set(self._paths)
        ):
            raise NotPlain
        self._collection = collection
        self._required = [self._paths.index(path) for path in required]
        lengths = {one.name: one.length_max for one in settings.columns}
        self._lengths = [(at, lengths[key]) for at, key in enumerate(keys) if lengths.get(key)]
        self._targets = fields.of_keys(keys)
        self._members = [orjson.dumps(key).decode() + ":" for key in keys]
        self._undeclared = {
            at: _known_tags(fields, path)
            for at, path in enumerate(self._paths)
            if not self._targets[at].is_declared
        }

    def documents(
        self, rows: Sequence[Sequence[Cell]], given: Mapping[str, Parameter], zone: str, now_us: int
    ) -> Documents:
        """The documents of one statement. Raises NotPlain."""
        made, declared = Documents(), dict[int, str]()
        forms = set[tuple[int, object]]()
        for cells in rows:
            row = []
            for at, (kind, text, cast) in enumerate(cells):
                if kind == PARAMETER:
                    value = plain_json.value_of(given[text])
                elif kind == NOW and not cast:
                    value = Value(INSTANT, str(now_us))
                else:
                    value = Value(kind, text)
                row.append(one := plain_json.to_json(value, cast, self._targets[at], zone))
                if one.tag and not one.tag.startswith(_SHOWN_BY_JSON):
                    declared[at] = one.tag
                if len(rows) > 1 and (cast or one is not NULL):
                    forms.add((at, _form(kind, value, cast)))
            made.values.append(self._document(row))
            made.adds_fields |= any(
                row[at].tag not in tags for at, tags in self._undeclared.items()
            )
        # The general path declares types row by row if the values of a column differ in form.
        is_mixed = len(forms) > len({at for at, _ in forms})
        if declared and is_mixed:
            raise NotPlain
        tags = {self._paths[at]: declared[at] for at in sorted(declared)}
        made.types = [orjson.dumps(tags).decode() if tags else None] * len(rows)
        return made

    def _document(self, row: Sequence[Json]) -> bytes:
        collection = self._collection
        for at in self._required:
            path, tag = self._paths[at], row[at].tag
            if (
                tag == NULL.tag
                or (path in collection.key_paths and tag not in {"int", "string"})
                or (path == collection.settings.version_path and tag != "int")
            ):
                raise NotPlain
        for at, length_max in self._lengths:
            # Escapes overestimate the length, which the general path then counts exactly.
            if len(row[at].text) > length_max + len('""') and row[at].tag != NULL.tag:
                raise NotPlain
        text = ",".join([key + one.text for key, one in zip(self._members, row, strict=True)])
        document = f"{{{text}}}".encode()
        # Counting characters overestimates the keys and the depth, and needs no parser.
        nested = "".join([one.text for one in row if not one.tag])
        if (
            len(document) > DOCUMENT_BYTES_MAX
            or len(row) + nested.count(":") > KEYS_MAX
            or nested.count("{") + nested.count("[") > DEPTH_MAX
        ):
            raise NotPlain
        return document


def _is_plain_name(key: str) -> bool:
    return key != "_doc" and key.isprintable() and 0 < len(key) <= _NAME_CHARACTERS_MAX


def _known_tags(fields: Fields, path: str) -> frozenset[str]:
    """The types of values that leave the name and the SQL type of a field as they are."""
    tags = fields.schema.fields.get(path)
    if any(one.startswith(f"{path}.") for one in fields.schema.fields) or "json" in (tags or ()):
        return (tags or frozenset()) | {"", NULL.tag}
    return frozenset() if tags is None else tags | {NULL.tag}


def _form(kind: str, value: Value, cast: str) -> object:
    """Equal only for values that :mod:`aggregator.commands.writes.literals` keeps in one column."""
    if value.kind == "LIST":
        return tuple(sorted({one.kind for one in value.elements}))
    if value.kind in {"STRING", "INTEGER", "NUMERIC"} and not cast:
        return "text"
    return kind if kind == NOW else value.kind, cast
