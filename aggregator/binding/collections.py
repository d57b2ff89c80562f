"""A collection as a table: its fields become values that are read from stored columns."""

from collections.abc import Iterator, Mapping, Sequence, Set
from dataclasses import replace
from functools import cache, partial
from typing import Final

from aggregator.binding import declared
from aggregator.binding.case_twins import check_case
from aggregator.binding.column_types import column_type, list_types
from aggregator.binding.dotted_keys import first_of
from aggregator.binding.lists import StoredLists
from aggregator.binding.scope import Column, Found, Table
from aggregator.statement.member_schema import MemberSchema
from aggregator.statement.names import (
    SYSTEM,
    SYSTEM_TYPES,
    Field,
    Names,
    did_you_mean,
    nearest_of,
    stored_column,
)
from aggregator.statement.scope import Bindings, Reference
from aggregator.statement.templates import fill_template
from aggregator.values import coercions, exact_numbers, followed, followed_limits, time_zones, types
from aggregator.values.context import Context
from aggregator.values.subtrees import Extent, Subtree
from aggregator.values.types import Kind, Type, named_type
from aggregator.values.value import Exact, Value
from alder.catalog import paths, sql_types
from alder.catalog.field_types import EMPTY_LIST, single_sql_type
from alder.catalog.model import LOG_SOURCE
from alder.catalog.sql_types import SqlType
from alder.catalog.table_copy import INFINITE_TIMES, LOCAL_TIME, NUMERIC
from alder.errors import Reason
from alder_common.fragments.derived_columns import EVERY_FIELD, Derivation, DerivedColumn
from alder_common.sql import declared_types
from alder_common.sql.engine_errors import OMITS_FIELD
from alder_common.sql.inner_strings import JSON_SCALARS, maps_key, overlap_key, presence_key
from alder_common.sql.integer_widths import bits_key, bits_max, numbers_key
from alder_common.sql.spellings import (
    Spellings,
    has_numbers,
    has_times,
)
from alder_common.syntax import tree
from alder_common.syntax.nodes import Expression

_JSON_SCALARS: Final = {sql_types.VARCHAR, sql_types.BIGINT, sql_types.DOUBLE, sql_types.BOOLEAN}
_NUMBER_LISTS: Final = frozenset({"list<int>", "list<float>", EMPTY_LIST})
_NARROWED: Final = {
    Kind.NUMBER: (sql_types.DOUBLE, {"int", "float"}, has_numbers),
    Kind.TIME: (sql_types.TIMESTAMP, {"timestamp"}, has_times),
}
_FLOAT: Final = "try_cast(a0::VARCHAR AS DOUBLE)"


def _log_order(reference: Reference, bindings: Bindings) -> list[Expression]:
    """The sort keys for the order in which rows were appended.

    Log time orders the partitions of Alder's log among each other. In other sources it may decrease
    within a partition. The id has the number of a document among those made from one record.
    """
    log_time, source, partition, offset, row_id = (
        tree.column(reference.alias, bindings.column(reference, Field(name, SYSTEM_TYPES[name])))
        for name in ("_log_time", "_source", "_partition", "_offset", "_id")
    )
    appended = fill_template(f"CASE WHEN a0 = '{LOG_SOURCE}' THEN a1 END", source, log_time)
    number = fill_template("try_cast(nullif(split_part(a0, '/', 4), '') AS SMALLINT)", row_id)
    return [source, appended, partition, offset, number]


class CollectionTable(Table):
    """One occurrence of a collection in a FROM clause."""

    def __init__(
        self,
        alias: str,
        names: Names,
        reference: Reference,
        bindings: Bindings,
        context: Context,
    ) -> None:
        super().__init__(alias, log_order=cache(partial(_log_order, reference, bindings)))
        if names.overflow:
            self.omitted = self._find_omitted
        self._context = context
        self._zoned = bool(context.zone)
        """The statement has a time zone, so timestamps are read as TIMESTAMPTZ."""
        self._is_write = context.is_write
        self._names = names
        self._reference = reference
        self._bindings = bindings
        bindings.has_dotted_keys |= names.has_dotted_keys

    def columns(self) -> Sequence[Column]:
        self._bindings.omits_fields |= self._names.overflow
        fields = self._names.top_level() or [("_doc", Field("_doc", "JSON"))]
        columns = []
        for name, entry in fields:
            if not (twins := self._merged_twins(name)):
                columns.append(Column(name, self._value(entry), True))
            elif name == twins[0]:
                columns.append(self._twins_column(twins))
        if self._names.overflow and not self._names.hides_fields:
            omission = self._omission()
            return [replace(one, value=replace(one.value, omission=omission)) for one in columns]
        return columns

    def _omission(self) -> Expression:
        """The message for the rows that have a top-level field without a column."""
        keys = {paths.split(entry.path)[0] for _, entry in self._names.top_level()}
        is_known = tree.one_of(tree.column("__lk"), [*map(tree.string, sorted(keys) or [""])])
        omitted = tree.function(
            "list_filter",
            tree.function("json_keys", self._column(Field("_doc", "JSON"))),
            tree.lambda_of("__lk", tree.operation("NOT", is_known)),
        )
        advice = (
            f", which has no column because {self._reference.name.name} has too many fields; "
            "select _doc, or name the fields as in _doc.name"
        )
        template = f"'{OMITS_FIELD}' || to_json(a0[1])::VARCHAR || a1"
        return fill_template(template, omitted, tree.string(advice))

    def searched(self) -> Sequence[Column]:
        if self._names.overflow:  # Some fields are only in the documents.
            return [Column("_doc", self._value(Field("_doc", "JSON")))]
        return self.columns()

    def all_fields(self) -> Subtree | None:
        if any(one.default for one in self._names.followed.values()):
            return None
        return self._subtree(None, tree.NULL)

    def find(self, parts: Sequence[str]) -> Found | None:
        if twins := self._merged_twins(parts[0]):
            return self._twins_column(twins), parts[1:]
        entry = self._names.resolve(parts)
        name = parts[0].lower()
        # ERASE takes `_id` for the key, so it must not mean a field beside another key.
        if (
            name == "_id"
            and name in self._names.shadowed
            and not (self._is_write and self._names.is_keyed)
        ):
            return self._find_id(parts[1:])
        if entry and name in self._names.shadowed:
            self._refuse(
                entry,
                f"{name} is a system column, and documents have a field of that name too; "
                f'write "\\{name}" for the field, or "{SYSTEM}".{name} for the system column',
            )
        elif entry and len(parts) > 1 and not entry.types:
            for end in range(1, len(parts)):
                if name != "_doc" and (outer := self._names.resolve(parts[:end])):
                    self._refuse_member_of_list(outer, parts[end:], entry)
        found = self._found(parts, entry)
        twins = self._names.case_twins(name)
        if found and parts[0] in twins and name in twins:
            values = {one: self._value(self._names.at([one])) for one in twins}
            return check_case(self._bindings, found[0], parts[0], values), found[1]
        return found

    def _merged_twins(self, name: str) -> list[str]:
        """The keys that are this name in any letter case, if no document has two of them.

        Then they are one field, which Hive's archive and a stream write differently.
        """
        twins = self._names.case_twins(name)
        if not twins or not self._names.may_be_one_field(twins):
            return []
        key = overlap_key([self._names.at([twin]).path for twin in twins])
        flags = self._bindings.assumptions.widths(self._reference.collection, key)
        return twins if flags == frozenset() else []

    def _twins_column(self, twins: Sequence[str]) -> Column:
        """Its name prefers mixed case to the uniform case that archives write."""
        name = min(twins, key=lambda twin: (twin.islower() or twin.isupper(), twin))
        values = [self._value(self._names.at([twin])) for twin in twins]
        return Column(name, first_of(self._context, values), True)

    def _find_id(self, keys: Sequence[str]) -> Found:
        """A document's own field `_id` if it has one, and else the system column."""
        own = self._value(self._names.own_id())
        if keys:
            return Column("_id", own, True), keys
        system = self._column(Field("_id", SYSTEM_TYPES["_id"]))
        if own.kind in {Kind.TEXT, Kind.NULL}:
            return Column("_id", Value(tree.first_of([own.node, system]), types.TEXT)), ()
        node = tree.first_of([coercions.json(own), tree.function("to_json", system)])
        return Column("_id", Value(node, types.JSON, member=own.member)), ()

    def _refuse_member_of_list(self, outer: Field, keys: Sequence[str], member: Field) -> None:
        """Refuses a name such as ``items.sku``, which would be NULL because ``items`` is a list."""
        if outer.types and not keys[0].isdecimal() and self._type(outer).is_list:
            name = ".".join(keys)
            self._refuse(
                member,
                f"{outer.path} is a list, which has no member {keys[0]}; write "
                f'{outer.path}[1].{name} for its first element, or "{outer.path}[].{name}" for '
                "the list of all values",
            )

    def _refuse(self, entry: Field, message: str) -> None:
        """Fails the statement if it reads the field."""
        column = self._bindings.column(self._reference, entry)
        self._bindings.refuse(message, column, Reason.UNKNOWN_COLUMN)

    def _refuse_if_absent(self, entry: Field) -> None:
        """Refuses a name beyond the column limit that no document has."""
        key = presence_key(entry.path)
        if self._bindings.assumptions.widths(self._reference.collection, key) == frozenset():
            self._refuse(
                entry,
                f"no document of {self._reference.name.name} has a field {entry.path} in this "
                f"letter case; to read a field that may be absent, write _doc.{entry.path}",
            )

    def _find_omitted(self, parts: Sequence[str]) -> Found | None:
        return self.assume(parts) if parts and self._names.may_be_omitted(parts[0]) else None

    def paths_named(self, words: Sequence[str]) -> Iterator[tuple[str, ...]]:
        return self._names.paths_named(words)

    def at(self, keys: Sequence[str]) -> Found:
        return Column(keys[-1], self._value(self._names.at(keys)), True), ()

    def assume(self, parts: Sequence[str]) -> Found | None:
        if entry := self._names.resolve_overflow(parts):
            self._refuse_if_absent(entry)
        return self._found(parts, entry or self._names.assumed(parts))

    @property
    def is_open(self) -> bool:
        return self._names.are_open

    def is_respelled(self, name: str) -> bool:
        """True for a declared column that documents have only in another letter case."""
        return name in self._names.respelled

    def unknown(self, parts: Sequence[str]) -> tuple[str, list[str], bool]:
        return self._reference.name.name, self._names.nearest(parts), self._names.hides_fields

    def _found(self, parts: Sequence[str], entry: Field | None) -> Found | None:
        if entry is None:
            return None
        is_top_level = entry.path != paths.CAUSES and len(paths.split(entry.path)) == 1
        name = self._names.spelled(entry) if is_top_level else parts[-1]
        return Column(name, self._value(entry), True), ()

    def _value(self, entry: Field) -> Value:
        if entry.is_as_sent or entry.path not in self._names.column_types:
            return self._stored_value(
                replace(entry, is_as_sent=False) if entry.is_as_sent else entry
            )
        target = self._names.conversion(entry)
        value = self._converted(entry, target) if target else self._stored_value(entry)
        return declared.with_rules(value, SqlType(self._names.column_types[entry.path]), entry.path)

    def _converted(self, entry: Field, target: SqlType) -> Value:
        """A declared column that also has values of other types."""
        collection, path = self._reference.collection, entry.path
        members, tags = self._names.members(entry)
        flags = self._bindings.assumptions.widths(collection, declared_types.key_of(path, target))
        result = declared_types.result_of(target)
        own = {tag for tag in tags if single_sql_type(tag) == result and tag != EMPTY_LIST}
        takes_objects = bool(members) and result == sql_types.VARCHAR
        is_unchanged = flags is not None and flags <= {
            declared_types.MISFIT,
            declared_types.LOOKALIKE,
        }
        if own and is_unchanged and not (takes_objects or self._names.overflow):
            column = _narrowed_column(path, result, own, tags)
            value = Value(self._column(column), column_type(collection, column))
        else:
            value = self._merged(entry, target, flags)
        if flags is None or declared_types.MISFIT in flags or (members and not takes_objects):
            problem = declared.misfit(
                value.node, self._stored_value(entry), path, self._names.column_types[path]
            )
            may_be_equal = self._is_write or flags is None or declared_types.LOOKALIKE in flags
            checked = self._bindings.check(value.node, problem)
            value = replace(value, node=checked.replace(equals_nothing=not may_be_equal))
        return time_zones.from_utc(value) if self._zoned else value

    def _merged(self, entry: Field, target: SqlType, flags: Spellings | None) -> Value:
        """The converted values of all stored types."""
        collection, path, overflow = self._reference.collection, entry.path, self._names.overflow
        (members, tags), result = self._names.members(entry), declared_types.result_of(target)
        stored = {} if overflow else declared.stored_columns(path, tags)
        stored = stored or {sql_types.JSON: Field(path, "JSON")}
        columns = {sql: self._column(one) for sql, one in stored.items()}
        if members and tags and not overflow and result == sql_types.VARCHAR:
            objects = self._derived(DerivedColumn(Derivation.OBJECTS, (path,))).node
            lists = filter(None, [columns.get(sql_types.JSON)])
            columns[sql_types.JSON] = tree.first_of([*lists, objects])
        spellings = partial(self._bindings.spellings, collection, path)
        node = declared.merge_converted(columns, target, spellings)
        is_long = flags is None or declared_types.LONG_FLOAT in flags or overflow
        if target.is_decimal and is_long and {sql_types.DOUBLE, sql_types.JSON} & columns.keys():
            floats = columns.get(sql_types.DOUBLE) or fill_template(_FLOAT, columns[sql_types.JSON])
            document = self._column(Field("_doc", "JSON"))
            node = declared.with_long_floats(node, floats, document, path)
        origins = types.UNKNOWN_ORIGIN
        if columns.keys() <= _JSON_SCALARS and result == sql_types.VARCHAR:
            origins = frozenset({JSON_SCALARS, *[(collection, path)] * ("string" in tags)})
        return Value(node, named_type(result).with_origins(origins))

    def _stored_value(self, entry: Field) -> Value:
        if entry.types and not entry.others and self._is_in_maps(entry):
            return Value(self._column(Field(entry.path, "JSON")), types.JSON)
        entry = self._avoid_rounding(entry)
        known, node = self._type(entry), self._column(entry)
        if entry.overflow and known.sql == sql_types.VARIANT:
            # Some values are only in the documents, where they can be told apart as JSON.
            return self._stored_value(Field(entry.path, "JSON"))
        if known.sql == sql_types.JSON and not entry.types:
            node = self._with_exact_decimals(entry, node)
        parts = {}
        if len(entry.types) > 1 and not entry.overflow and known.sql != sql_types.JSON:
            parts = self._parts(entry) if known.kind in {Kind.MIXED, Kind.NUMBER} else {}
        elif others := self._others_with_parts(entry):
            # Only the rows with objects are read from the documents.
            objects = self._derived(DerivedColumn(Derivation.OBJECTS, (entry.path,))).node
            rest = tree.first_of([*filter(None, [others.parts.get(sql_types.JSON)]), objects])
            parts = {**others.parts, sql_types.JSON: rest}
            own = others.type
            known = replace(known, origins=own.origins, stored=own.stored | {sql_types.JSON})
            known = replace(known, integers=own.integers, decimals=own.decimals)
        has_members = known.is_dynamic or known.kind is Kind.NULL
        found = Value(
            node, known, parts, (lambda key: self._member(entry, key)) if has_members else None
        )
        if "int" in entry.types:
            found = replace(found, bits=partial(self._bits, entry.path))
        if known.wide and not (parts or entry.types):
            found = replace(found, exact=self._decimals_beside_long_numbers(entry, node))
        if parts and known.kind is Kind.MIXED:
            found = replace(found, narrowed=partial(self._narrowed, entry))
        tags = self._names.members(entry)[1] if known.schema else frozenset()
        # Lists of one type of scalar have their own columns, and are not among the members.
        if known.schema and not any(tag.startswith("list") for tag in tags - {EMPTY_LIST}):
            lists = StoredLists(self._reference, self._bindings)
            found = replace(found, elements=partial(lists.of_field, entry.path, tags, known.schema))
        is_whole = (entry.types or any(self._names.members(entry))) and not entry.others
        if column := self._names.followed.get(entry.path):
            if column.sql_type.startswith("DECIMAL") and entry.others:
                every = (*entry.types, *entry.others)
                fields = (stored_column(entry.path, tag, every) for tag in entry.others)
                misfits = [Value(self._column(one), self._type(one)) for one in fields]
                found = followed_limits.with_misfits(self._bindings, found, column, misfits)
            if column.source_type in INFINITE_TIMES:
                self._bindings.reads_followed_times = True
            found = followed.typed(found, column)
            document = partial(self._column, Field("_doc", "JSON"))
            if not column.sql_type:
                below = (tag for own, _ in self._names.stored_tags(entry) for tag in own)
                found = followed.as_json_column(found, column, below, document)
            if column.default:
                offset = self._column(Field("_offset", SYSTEM_TYPES["_offset"]))
                found, is_whole = followed.with_default(found, column, offset), False
            if column.source_type == NUMERIC:
                found = followed_limits.with_digits(found, column, document)
        if self._zoned and not (column and column.source_type == LOCAL_TIME):
            found = time_zones.from_utc(found)
        return replace(found, stored=self._subtree(entry, found.node)) if is_whole else found

    def _bits(self, path: str) -> int:
        return bits_max(self._bindings.spellings(self._reference.collection, bits_key(path)))

    def _narrowed(self, entry: Field, kind: Kind) -> Expression | None:
        """One column for a field's numbers or timestamps, if none of its strings is one.

        Leaves read and index that like a field without odd values.
        """
        tags, collection = self._names.members(entry)[1], self._reference.collection
        sql_type, usual, may_parse = _NARROWED[kind]
        own = {tag for tag in tags if named_type(single_sql_type(tag)).kind is kind}
        if not own or own - usual or entry.path in self._names.followed:
            return None
        if "string" in tags:
            if may_parse(self._bindings.spellings(collection, entry.path)):
                return None
            self._bindings.assumptions.unread.add((collection, entry.path))
        return self._column(_narrowed_column(entry.path, sql_type, own, tags))

    def _is_in_maps(self, entry: Field) -> bool:
        flags = partial(self._bindings.assumptions.widths, self._reference.collection)
        return any(flags(maps_key(path)) for path in self._names.possible_maps(entry))

    def _subtree(self, entry: Field | None, node: Expression) -> Subtree | None:
        """None if a leaf would miss values that have no column, or read fields that are hidden."""
        if self._names.overflow or self._names.hides_fields:
            return None

        @cache
        def extent() -> Extent:
            found = self._names.stored_tags(entry)
            is_mixed = any(tags and has_members for tags, has_members in found)
            every = [tag for tags, _ in found for tag in tags]
            return Extent(len(every), frozenset(every), is_mixed)

        origin, path = self._reference.alias, entry.path if entry else EVERY_FIELD
        has_members = entry is None or (not entry.types and bool(self._names.members(entry)[0]))
        others = partial(self._others, entry) if entry else lambda: None
        return Subtree(node, origin, path, has_members, extent, self._derived, others)

    def _derived(self, column: DerivedColumn) -> Value:
        sql_type = single_sql_type(column.tag)
        known = named_type(sql_type).with_origins(types.UNKNOWN_ORIGIN)
        found = Value(self._column(Field(column.path, sql_type)), known)
        return time_zones.from_utc(found) if self._zoned else found

    def _others(self, entry: Field) -> Value | None:
        """The values of a field that is read from the document, except for objects with members."""
        members, tags = self._names.members(entry)
        if not (members and tags):
            return None
        others = Field(entry.path, "VARIANT", tuple(sorted(tags)))
        parts, known = self._parts(others), column_type(self._reference.collection, others)
        node = coercions.json(Value(tree.NULL, known, parts))
        if not self._avoid_rounding(others).types:
            # Numbers that fit no numeric type are stored as JSON, where the parts would miss them.
            return Value(node, self._type(entry))
        known = replace(known, sql=sql_types.JSON, numeric=False)
        return Value(node, known, parts, narrowed=partial(self._narrowed, entry))

    def _others_with_parts(self, entry: Field) -> Value | None:
        """Like :meth:`_others`, if columns hold some numbers, strings or times beside objects."""
        is_plain = entry.types or self._names.overflow or entry.path in self._names.followed
        others = None if is_plain or self._names.hides_fields else self._others(entry)
        return others if others and others.parts.keys() - {sql_types.JSON} else None

    def _decimals_beside_long_numbers(self, entry: Field, json: Expression) -> Exact | None:
        tags = self._names.members(entry)[1]
        columns = (stored_column(entry.path, tag, tags) for tag in sorted(tags))
        decimals = {one.sql: self._column(one) for one in columns if one.sql.scale}
        return exact_numbers.of_json(json, decimals) if decimals else None

    def _with_exact_decimals(self, entry: Field, node: Expression) -> Expression:
        """Prefers the columns of long decimals to the document, whose fractions DuckDB rounds."""
        tags = self._names.members(entry)[1]
        exact = [
            tree.cast(self._column(Field(entry.path, sql, (tag,), others=others)), "JSON")
            for tag in sorted(tags)
            if (sql := single_sql_type(tag)).is_long_fraction
            for others in [tuple(sorted(tags - {tag}))]
        ]
        return tree.first_of([*exact, node]) if exact else node

    def _avoid_rounding(self, entry: Field) -> Field:
        if (common := entry.common_decimal) and not entry.overflow:
            key = declared_types.key_of(entry.path, common)
            flags = self._bindings.assumptions.widths(self._reference.collection, key)
            fits = flags is not None and declared_types.MISFIT not in flags
            return replace(entry, sql_type=common) if fits else entry
        if not entry.may_round:
            return entry
        key = numbers_key(entry.path)
        return entry.unrounded(self._bindings.assumptions.widths(self._reference.collection, key))

    def _member(self, entry: Field, key: str) -> Value:
        member = self._names.member(entry, key)
        self._refuse_member_of_list(entry, [key], member)
        known = self._names.members(entry)[0]
        is_unknown = known and paths.matching(key, known) is None
        if is_unknown and self._names.overflow:
            self._refuse_if_absent(member)
        elif is_unknown:
            hint = did_you_mean([f"{entry.path}.{one}" for one in nearest_of(key, known)])
            name = self._reference.name.name
            advice = hint or f"; to read a field that may be absent, write _doc.{member.path}"
            self._refuse(member, f"{name} has no field {member.path}{advice}")
        return self._value(member)

    def _parts(self, entry: Field) -> dict[SqlType, Expression]:
        """A column for each type of number, string, time and interval; one JSON for the rest."""
        tags: dict[SqlType, list[str]] = {}
        for tag in entry.types:
            sql_type = single_sql_type(tag)
            is_scalar = named_type(sql_type).kind in {
                Kind.NUMBER,
                Kind.TEXT,
                Kind.TIME,
                Kind.INTERVAL,
            }
            tags.setdefault(sql_type if is_scalar else sql_types.JSON, []).append(tag)
        return {
            sql_type: self._column(
                Field(
                    entry.path, sql_type, tuple(own), others=tuple(sorted({*entry.types} - {*own}))
                )
            )
            for sql_type, own in tags.items()
        }

    def _column(self, entry: Field) -> Expression:
        return tree.column(self._reference.alias, self._bindings.column(self._reference, entry))

    def _type(self, entry: Field) -> Type:
        is_json = entry.sql == sql_types.JSON
        known = (
            self._json_type(entry) if is_json else column_type(self._reference.collection, entry)
        )
        if entry.types == (EMPTY_LIST,) and known.element:
            # The elements may turn out to be objects, so any member is allowed, and is NULL.
            unknown = MemberSchema(self._bindings.assumptions, frozenset(), False)
            return replace(known, element=replace(known.element, schema=unknown))
        if known.kind is not Kind.MIXED or "json" not in self._names.members(entry)[1]:
            return known
        sources = frozenset({(self._reference.collection, entry.path)})
        numeric = bool(entry.types) and {*entry.types} - {"json"} <= _NUMBER_LISTS
        schema = MemberSchema(self._bindings.assumptions, sources, typed_lists_are_numeric=numeric)
        return replace(known, schema=schema)

    def _json_type(self, entry: Field) -> Type:
        members, tags = self._names.members(entry)
        if entry.types and not members:
            origins = types.UNKNOWN_ORIGIN if entry.overflow else frozenset({JSON_SCALARS})
            element = types.WIDE_NUMBERS if _NUMBER_LISTS.issuperset(entry.types) else types.JSON
            return replace(types.JSON, origins=origins, element=element, stored=list_types(tags))
        if not members:
            # A field with stored columns is read from the document if it has very long numbers.
            return (
                replace(types.JSON, wide=True) if tags and not self._names.overflow else types.JSON
            )

        @cache
        def fields() -> Mapping[str, Type]:
            found = {
                key: self._type(self._avoid_rounding(self._names.member(entry, key)))
                for key in members
            }
            if self._zoned:
                return {key: time_zones.zoned_type(one) for key, one in found.items()}
            return found

        if not (tags or self._names.overflow):
            return Type(Kind.OBJECT, sql_types.JSON, fields=fields)
        has_lists = any(tag.startswith("list") for tag in tags)
        return replace(
            types.JSON,
            fields=fields,
            element=types.JSON if has_lists else None,
            stored=list_types(tags),
        )


def _narrowed_column(path: str, sql_type: str, own: Set[str], tags: Set[str]) -> Field:
    others = tuple(sorted(tags - own))
    return Field(path, sql_type, tuple(sorted(own)), others=others, is_narrowed=True)
