"""Builds the documents of plain VALUES for one collection, if no tailer could refuse them."""

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

import orjson

from aggregator.commands.writes import plain_json
from aggregator.commands.writes.columns import Fields
from aggregator.commands.writes.plain_columns import Given, Group, groups_of
from aggregator.commands.writes.plain_json import NULL_TAG, Json, NotPlain
from aggregator.commands.writes.plain_values import NOW, Cell
from alder.catalog import paths
from alder.catalog.model import Collection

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


class Documents(NamedTuple):
    """Documents with their type declarations. ``adds_fields``: they may change the schema."""

    values: list[bytes]
    types: list[str | None]
    adds_fields: bool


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
        self._required = set(required)
        lengths = {one.name: one.length_max for one in settings.columns}
        self._lengths = [lengths.get(key, 0) for key in keys]
        self._targets = fields.of_keys(keys)
        members = (orjson.dumps(key).decode().replace("%", "%%") + ":%s" for key in keys)
        self._template = "{" + ",".join(members) + "}"
        self._undeclared = {
            at: _known_tags(fields, path)
            for at, path in enumerate(self._paths)
            if not self._targets[at].is_declared
        }

    def documents(
        self,
        rows: Sequence[Sequence[Cell]],
        given: Mapping[str, Given],
        sets: int,
        zone: str,
        now_us: int,
    ) -> Documents:
        """The documents of a statement for each of its first sets. Raises NotPlain."""
        count, adds_fields, is_mixed = len(rows) * sets, False, False
        columns: list[Sequence[str]] = []
        nested: list[Sequence[str]] = []
        declared: dict[str, list[str]] = {}
        """For each path that needs a declaration, its type in each statement."""
        for at, cells in enumerate(zip(*rows, strict=True)):
            groups = list(groups_of(cells, given, sets, now_us))
            converted = [self._convert(at, group, zone) for group in groups]
            columns.append(_in_order(groups, converted, count))
            tags = {json.tag for json in converted}
            adds_fields |= at in self._undeclared and not tags <= self._undeclared[at]
            if "" in tags:
                nested.append(_in_order(groups, [*map(_if_nested, converted)], count))
            for group, (_, tag) in zip(groups, converted, strict=True):
                if tag and not tag.startswith(_SHOWN_BY_JSON):
                    own = declared.setdefault(self._paths[at], [""] * sets)
                    for index in group.indexes:
                        own[index // len(rows)] = tag
            if len(rows) > 1:
                is_mixed |= len(set(map(_form, groups)) - {("NULL", "")}) > 1
        # The general path declares types row by row if the values of a column differ in form.
        if declared and is_mixed:
            raise NotPlain
        values = list(map(str.encode, map(self._template.__mod__, zip(*columns, strict=True))))
        if max(map(len, values)) > DOCUMENT_BYTES_MAX or len(columns) > KEYS_MAX:
            raise NotPlain
        for text in map("".join, zip(*nested, strict=True)):
            # Counting characters overestimates the keys and the depth, and needs no parser.
            has_many_keys = len(columns) + text.count(":") > KEYS_MAX
            if has_many_keys or text.count("{") + text.count("[") > DEPTH_MAX:
                raise NotPlain
        types: list[str | None] = _declarations(declared) if declared else [None] * sets
        if len(rows) > 1:
            types = [text for text in types for _ in rows]
        return Documents(values, types, adds_fields)

    def _convert(self, at: int, group: Group, zone: str) -> Json:
        """The JSON of some values of a column, which must meet its constraints."""
        collection, path = self._collection, self._paths[at]
        texts, tag = json = plain_json.to_json(group.values, group.cast, self._targets[at], zone)
        if path in self._required and (
            tag == NULL_TAG
            or (path in collection.key_paths and tag not in {"int", "string"})
            or (path == collection.settings.version_path and tag != "int")
        ):
            raise NotPlain
        # Escapes overestimate the length, which the general path then counts exactly.
        length_max = self._lengths[at]
        if length_max and tag != NULL_TAG and max(map(len, texts)) > length_max + len('""'):
            raise NotPlain
        return json


def _in_order(groups: Sequence[Group], converted: Sequence[Json], count: int) -> Sequence[str]:
    """The texts of a column's groups in the order of their documents."""
    if len(groups) == 1 and groups[0].indexes == list(range(count)):
        return converted[0].texts
    texts = [""] * count
    for group, json in zip(groups, converted, strict=True):
        for index, text in zip(group.indexes, json.texts, strict=True):
            texts[index] = text
    return texts


def _if_nested(json: Json) -> Json:
    return Json([""] * len(json.texts), "") if json.tag else json


def _declarations(declared: Mapping[str, Sequence[str]]) -> list[str | None]:
    """The declaration of each statement, from the type that it gives each path."""
    statements = list(zip(*declared.values(), strict=True))
    texts: dict[tuple[str, ...], str | None] = {}
    for tags in set(statements):
        types = {path: tag for path, tag in zip(declared, tags, strict=True) if tag}
        texts[tags] = orjson.dumps(types).decode() if types else None
    return [texts[tags] for tags in statements]


def _is_plain_name(key: str) -> bool:
    return key != "_doc" and key.isprintable() and 0 < len(key) <= _NAME_CHARACTERS_MAX


def _known_tags(fields: Fields, path: str) -> frozenset[str]:
    """The types of values that leave the name and the SQL type of a field as they are."""
    tags = fields.schema.fields.get(path)
    if any(one.startswith(f"{path}.") for one in fields.schema.fields) or "json" in (tags or ()):
        return (tags or frozenset()) | {"", NULL_TAG}
    return frozenset() if tags is None else tags | {NULL_TAG}


def _form(group: Group) -> object:
    """Equal only for values that :mod:`aggregator.commands.writes.literals` keeps in one column."""
    kind, _, elements = group.values
    if kind == "LIST":
        return tuple(sorted({one.kind for one in elements}))
    if kind in {"STRING", "INTEGER", "NUMERIC"} and not group.cast:
        return "text"
    return NOW if group.is_clock else kind, group.cast
