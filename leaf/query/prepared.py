"""Prepares fragments: derives everything that does not depend on the rows, and caches it.

Fragments that differ only in their constants share the SQL and the readers for their columns.
"""

from collections.abc import Sequence
from functools import cached_property
from typing import Final, cast

import pyarrow as pa

from alder.common_errors import invalid
from alder.v1 import leaf_pb2
from alder_common.arrays.buffers import single_array
from alder_common.catalog import members
from alder_common.catalog.schema import Schema
from alder_common.telemetry.metrics import Cache
from leaf.engine.input_tables import engine_inputs
from leaf.engine.projection import (
    Projection,
    is_stored,
    projection,
    unnested_path,
    watched_columns,
    with_members,
)
from leaf.scan.checks import TermChecks, ValueCheck, key_check
from leaf.scan.conditions import comparable_paths, conditions
from leaf.scan.lookup_values import BoundColumn
from leaf.scan.row_filter import RowCondition, RowFilter
from leaf.scan.row_values import ValueReader
from leaf.scan.unsupported import Unsupported
from leaf.segment.page_cache import PageCache
from leaf.snapshot.partial_cache import fingerprint
from leaf.windows.periods import Periods, find_periods
from leaf.windows.ranges import Ranges, find_ranges

_CACHE_BYTES: Final = 16 << 20
_ENTRY_BYTES: Final = 16 << 10
_SHAPES_MAX: Final = 16
_EXPANSION: Final = 8
"""A prepared fragment takes about this many times the memory of its message."""


class InputColumns:
    """The input columns of a fragment, resolved against the schemas of some shards."""

    def __init__(
        self, bindings: Sequence[leaf_pb2.ColumnBinding], schemas: Sequence[Schema], keyed: bool
    ) -> None:
        self.schemas: Final = schemas  # Their ids are in the cache key, so they must stay alive.
        self.keyed: Final = keyed
        self.bindings: Final = bindings
        self.by_name: Final = {one.name: one for one in bindings}
        paths = {path for one in bindings for path in (one.path, members.field_path(one.path))}
        # The types below an object tell whether it may have fractions, whose digits need care.
        objects = tuple(
            f"{one.path}." for one in bindings if one.sql_type == "JSON" and not is_stored(one)
        )
        for schema in schemas if objects else ():
            paths.update(path for path in schema.fields if path.startswith(objects))
        self.fields: Final = {
            path: frozenset[str]().union(*(one.fields.get(path, ()) for one in schemas))
            for path in paths
        }
        self.watched: Final = watched_columns(bindings, self.fields)
        self.comparable: Final = comparable_paths(bindings)
        self.unnests: Final = bool(unnested_path(bindings))
        self.derived: Final = PageCache(_SHAPES_MAX)
        """What operators have prepared for the fragments with these columns."""
        self._readers: dict[str, BoundColumn] = {}

    @cached_property
    def projection(self) -> Projection:
        """How DuckDB reads the columns. Raises AlderError(INVALID_ARGUMENT)."""
        return projection(self.bindings, self.fields, self.keyed)

    @cached_property
    def checks(self) -> TermChecks:
        """Makes the checks of index terms."""
        return TermChecks(list(with_members(self.bindings)), self.keyed)

    def reader(self, name: str) -> BoundColumn:
        """Reads a column without DuckDB. Raises Unsupported."""
        if name not in self._readers:
            if (binding := self.by_name.get(name)) is None:
                raise Unsupported
            tags = binding.types if members.is_member(binding.path) else self.fields[binding.path]
            self._readers[name] = BoundColumn(binding, tags, self.keyed)
        return self._readers[name]


class PreparedFragment:
    """A fragment, ready to run over any rows. Raises AlderError: INVALID_ARGUMENT, LIMIT."""

    def __init__(
        self, fragment: leaf_pb2.Fragment, columns: InputColumns, input_bytes_max: int
    ) -> None:
        self.fragment: Final = fragment
        self.columns: Final = columns
        has_tables = fragment.inputs or fragment.key_filters
        self.inputs: Final = engine_inputs(fragment, input_bytes_max) if has_tables else []
        self._keys = self._key_columns() if has_tables else []
        self.terms: Final = conditions(fragment, columns.comparable)
        self.runs = 0
        self._ranges: list[Ranges | None] = []
        self.has_many_rows = False
        """True once the index search has left too many rows."""
        self.is_large_lookup = False
        """True once a lookup has found too many rows for itself."""
        is_exact = fragment.terms_exact and len(self.terms) == len(fragment.terms)
        self.terms_decide: Final = self._terms_include_keys() if self._keys else is_exact
        """True if a row that meets all index terms also passes the WHERE and the key filters."""
        checks = columns.checks.of(self.terms)
        self.term_checks: Final = checks if self.terms_decide and not fragment.key_filters else None
        """Checks of the index terms, if these are the whole WHERE and none needs DuckDB."""
        if checks is None:
            checks = [check for term in self.terms for check in columns.checks.of([term]) or ()]
        checks = [] if columns.unnests else checks
        self.value_checks: Final = [one for one in checks if isinstance(one, ValueCheck)]
        """Checks of those index terms that need only the values of one stored column."""
        self.values_decide: Final = self.terms_decide and len(self.value_checks) == len(self.terms)
        """True if a row that passes the ``value_checks`` meets all conditions."""

    def _key_columns(self) -> list[tuple[leaf_pb2.ColumnBinding, pa.Array]]:
        fragment, bindings = self.fragment, self.columns.by_name
        if not all(one.column in bindings for one in fragment.key_filters):
            raise invalid("a key filter of the fragment names a column that the fragment lacks")
        filters = zip(fragment.key_filters, self.inputs[len(fragment.inputs) :], strict=True)
        return [
            (bindings[one.column], single_array(cast(pa.Table, keys.physical).column(0)))
            for one, keys in filters
        ]

    @cached_property
    def name(self) -> bytes:
        """The name under which the fragment's partials are cached."""
        return fingerprint(self.fragment, self.columns.keyed)

    def ranges(self, reader: ValueReader) -> Ranges | None:
        """The ranges of times and integers among the conditions. Raises AlderError."""
        if not self._ranges:
            self._ranges = [find_ranges(self.fragment, reader)]
        return self._ranges[0]

    @cached_property
    def periods(self) -> Periods | None:
        """The periods that the fragment compares, if any."""
        return find_periods(self.fragment)

    def _terms_include_keys(self) -> bool:
        listed = {one.path: list(one.values) for one in self.terms if one.operator == "in"}
        for binding, keys in self._keys:
            values = listed.get(binding.path, [])
            if not values or len(values) != len(keys) or values != keys.to_pylist():
                return False
        own, complete = self._conditions
        return complete and all(one.terms and {*one.terms} <= {*self.terms} for one in own)

    @cached_property
    def has_words(self) -> bool:
        """True if a condition on words can be evaluated without DuckDB."""
        own, _ = self._conditions
        return any(one.words for one in own)

    def row_filter(self, reader: ValueReader) -> RowFilter:
        """Creates the filter for one run."""
        checks = [check for binding, keys in self._keys if (check := key_check(binding, keys))]
        own, complete = self._conditions
        complete = complete and len(checks) == len(self._keys)
        return RowFilter(checks, own, complete, reader)

    @cached_property
    def _conditions(self) -> tuple[list[RowCondition], bool]:
        fragment, columns = self.fragment, self.columns
        aggregates = fragment.HasField("aggregation")
        # The filter drops whole documents, so the columns of elements are left to DuckDB.
        flat = {one.name for one in fragment.columns if members.is_member(one.path)}
        found = [
            RowCondition.of(one, columns.by_name, fragment.time_zone, columns.keyed)
            for one in (fragment.aggregation.conditions if aggregates else fragment.conditions)
            if flat.isdisjoint(one.value.columns)
        ]
        complete = (aggregates or fragment.conditions_complete) and not flat
        return sorted(found, key=RowCondition.cost), complete


class PreparedFragments:
    """The cache of prepared fragments. Thread-safe."""

    def __init__(self) -> None:
        self._cache = PageCache(_CACHE_BYTES, Cache.FRAGMENTS)

    def get(
        self, fragment: leaf_pb2.Fragment, schemas: Sequence[Schema], keyed: bool, bytes_max: int
    ) -> PreparedFragment:
        """Prepares a fragment for shards with these schemas. ``bytes_max`` limits its tables."""
        scope, data = (keyed, *map(id, schemas)), fragment.SerializeToString()
        key, cache = (data, scope, bytes_max), self._cache
        if (found := cast("PreparedFragment | None", cache.get(key))) is None:
            # Messages are copied, because a part of a request keeps the whole request in memory.
            described = tuple(map(leaf_pb2.ColumnBinding.SerializeToString, fragment.columns))
            columns = cast("InputColumns | None", cache.get((described, scope)))
            if columns is None:
                bindings = list(map(leaf_pb2.ColumnBinding.FromString, described))
                columns = InputColumns(bindings, schemas, keyed)
                cache.put((described, scope), columns, _size_bytes(b"".join(described)))
            found = PreparedFragment(leaf_pb2.Fragment.FromString(data), columns, bytes_max)
            cache.put(key, found, _size_bytes(data))
        found.runs += 1
        return found


def _size_bytes(message: bytes) -> int:
    return _ENTRY_BYTES + _EXPANSION * len(message)
