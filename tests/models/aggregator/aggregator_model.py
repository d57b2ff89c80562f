"""A real aggregator over model leaves, which hold plain documents and run fragments in DuckDB.

Physical columns are built from Python values by the rules in `alder.catalog.field_types`, so the
aggregator's plans see the same types as on a real leaf.
"""

import asyncio
import json
import math
import re
from collections.abc import (
    AsyncIterator,
    Callable,
    Coroutine,
    Iterable,
    Iterator,
    Mapping,
    Sequence,
)
from dataclasses import dataclass, field
from decimal import Decimal
from functools import cache, partial
from types import SimpleNamespace

import duckdb
import member_model
import pyarrow as pa

from aggregator.service import Aggregator, AggregatorSettings
from alder.catalog import paths
from alder.catalog.baseline import KeyForm
from alder.catalog.field_types import (
    EMPTY_LIST,
    NULL_TYPE,
    arrow_type,
    column_name,
    quote,
    split_column_name,
    value_expression,
)
from alder.catalog.model import LOG_SOURCE, Collection, Node, Shard, Snapshot
from alder.catalog.positions import PositionVector
from alder.catalog.sources import Source, SourcePartition
from alder.conversion.arrow_ipc import from_bytes, join_chunks, to_bytes
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2, common_pb2, leaf_pb2, log_pb2, quarantine_pb2, query_pb2
from alder_common.catalog import members
from alder_common.catalog.schema import FirstSeen, Schema
from alder_common.catalog.sharding import Sharding
from alder_common.catalog.slots import SLOTS, split_evenly
from alder_common.cluster.membership import CatalogFollower
from alder_common.fragments.assumed_state import outdated
from alder_common.fragments.derived_columns import Derivation, derived_column
from alder_common.fragments.fragment_answer import FragmentAnswer, Take, joined
from alder_common.interfaces.tiers import LeafClient, TailerClient
from alder_common.lru import LruCache
from alder_common.sql import integer_widths, lookalikes
from alder_common.sql.inner_strings import (
    OVERLAP,
    PRESENT,
    columns_of,
    is_inner,
    overlap_paths,
    presence_path,
    spellings_inside,
    structure_path,
)
from alder_common.sql.size_bounds import TOO_LARGE
from alder_common.sql.text_times import ANY, Spellings, merged, spellings_of
from controller.changes import CatalogState, Change
from controller.collections import definitions
from controller.settings import ControllerSettings
from leaf.calls.assumed import fingerprint_of, resolve
from leaf.engine.input_tables import engine_inputs, filtered_sql
from leaf.snapshot.spellings import check_assumptions, other_values

Document = Mapping[str, object]
NOW_US = 1_600_000_000_000_000
_VOLATILE = re.compile(rb"random|uuid|now|today|current_|sample", re.IGNORECASE)
_RESULTS: LruCache[object, tuple[pa.Table, object]] = LruCache(256)
"""Results of fragments, since tests run the same ones over the same rows many times."""


def flattened(document: Document) -> dict[tuple[str, str], object]:
    """The physical values of a document: (tag, path) to value."""
    found: dict[tuple[str, str], object] = {}

    def add(value: object, path: str) -> None:
        if value is None:
            return
        if isinstance(value, dict) and value:
            for key, inner in value.items():
                add(inner, paths.child(path, key))
            return
        tag = _tag(value)
        as_text = tag in {"json", EMPTY_LIST}
        found[tag, path] = json.dumps(value) if as_text else value

    for key, value in document.items():
        add(value, paths.join([key]))
    return found


def paths_of(document: Document, parent: str = "") -> Iterator[str]:
    """The paths of a document's values in order, null or not."""
    for key, value in document.items():
        path = paths.child(parent, key)
        if isinstance(value, dict) and value:
            yield from paths_of(value, path)
        else:
            yield path


def _tag(value: object) -> str:
    if isinstance(value, bool):
        return "bool"
    if isinstance(value, int):
        return "int" if -(1 << 63) <= value < 1 << 63 else "decimal(38,0)"
    if isinstance(value, float):
        return "float" if math.isfinite(value) else "json"
    if isinstance(value, str):
        return "string"
    if isinstance(value, list):
        tags = {_tag(item) for item in value if item is not None}
        if not tags:
            return EMPTY_LIST
        if len(tags) == 1 and tags <= {"bool", "int", "float", "string"}:
            return f"list<{tags.pop()}>"
    return "json"


@cache
def _database() -> duckdb.DuckDBPyConnection:
    """The database of all model leaves. Opening one costs more than most queries of a test."""
    return duckdb.connect(":memory:", config={"threads": 1})


@dataclass
class ShardModel:
    """The rows of one shard as (offset, document). Its position may be ahead of other shards.

    Tests may replace a document but not change it, because results are cached by its identity.
    """

    number: int
    rows: list[tuple[int, Document]] = field(default_factory=list)
    next_offset: int = 0


class Streaming:
    """Base class for model leaves that stream their fragment results as protobuf messages."""

    shares_memory = False

    execute: Callable[..., AsyncIterator[leaf_pb2.FragmentResponse]]

    async def answer(
        self,
        request: leaf_pb2.FragmentRequest,
        take: Take,
        timeout_s: float | None = None,
        unfinished: bool = False,
    ) -> FragmentAnswer:
        """Runs a fragment and joins the streamed messages into one result."""
        return await joined(self.execute(request, timeout_s=timeout_s), take)


class LeafModel(Streaming):
    """A ``LeafClient`` that serves in-memory documents and records the requests that it gets."""

    def __init__(self, collection: str, shards: Sequence[ShardModel]) -> None:
        self.collection = collection
        self.shards = {shard.number: shard for shard in shards}
        self.requests: list[leaf_pb2.FragmentRequest] = []
        self.checks: list[leaf_pb2.CheckIndexRequest] = []
        self.kept: list[leaf_pb2.KeepPartialsRequest] = []
        self.failures: list[AlderError] = []
        self.rows_returned = 0
        self.changes = 0
        self.sealed_below = 0
        self.overflow = False
        self.hidden: frozenset[str] = frozenset()
        self.delay_s = 0.0
        self.silent_shards: frozenset[int] = frozenset()
        self.damaged_shards: frozenset[int] = frozenset()
        self.breaks_off = False
        self.positions_asked = 0
        self.spellings_asked: list[list[str]] = []
        self._flattened: dict[int, dict[tuple[str, str], object]] = {}
        self._schemas: dict[object, tuple[Schema, list[tuple[int, Document]]]] = {}

    def schema(self, numbers: Iterable[int] | None = None) -> Schema:
        """The schema of the rows in these shards, or in all shards of this leaf."""
        shards = [self.shards[n] for n in (self.shards if numbers is None else numbers)]
        rows = [row for shard in shards for row in shard.rows]
        state = (tuple(map(id, rows)), self.changes, frozenset(self.hidden), self.overflow)
        if state not in self._schemas:
            # Keeping the rows keeps their ids from being reused.
            self._schemas[state] = self._schema_of(rows), rows
        return self._schemas[state][0]

    def _schema_of(self, rows: list[tuple[int, Document]]) -> Schema:
        keys = dict.fromkeys(key for _, document in rows for key in self._physical(document))
        columns = [column_name(*key) for key in keys if key[1] not in self.hidden]
        seen = {
            path: FirstSeen(offset, LOG_SOURCE, 0, offset, place)
            for offset, document in sorted(rows, key=lambda row: -row[0])
            for place, path in enumerate(paths_of(document))
            if path not in self.hidden
        }
        schema = Schema(self.changes + len(rows)).with_first_seen(seen)
        return schema.with_columns(columns, self.overflow)

    def spellings(self, numbers: Iterable[int], key: str) -> Spellings:
        """The spellings for a path or an inner key in these shards."""
        rows = [self._physical(row[1]) for number in numbers for row in self.shards[number].rows]
        if integer_widths.is_bits_key(key):
            column = split_column_name(*integer_widths.columns_of(key))
            integers = [row.get(column, 0) for row in rows]
            return integer_widths.bit_flags(min(integers, default=0), max(integers, default=0))
        if integer_widths.is_key(key):
            columns = map(split_column_name, integer_widths.columns_of(key))
            stored = (
                pa.array([row.get(one) for row in rows], arrow_type(one[0])) for one in columns
            )
            return frozenset().union(*map(integer_widths.of_values, stored))
        if path := presence_path(key):
            documents = (row[1] for number in numbers for row in self.shards[number].rows)
            known = (f"{one}." for document in documents for one in paths_of(document))
            return PRESENT if any(one.startswith(f"{path}.") for one in known) else frozenset()
        if self.overflow:
            return ANY
        if twins := overlap_paths(key):
            present = [{path for _, path in row}.intersection(twins) for row in rows]
            # The rows of a field that was appended only to the schema may have any other field.
            is_known = set().union(*present) == set(twins)
            return frozenset() if is_known and max(map(len, present)) == 1 else OVERLAP
        if lookalikes.is_key(key):
            path = lookalikes.split_key(key)[1]
            strings = [row.get(("string", path)) for row in rows]
            if members.is_member(path):
                field = members.field_path(path)
                lists = (member_model.parsed(row, field) for row in rows)
                tagged = [one for value in lists for one in member_model.tagged(value, field)]
                strings = [value for *column, value in tagged if column == ["string", path]]
            return lookalikes.find_flags(key, pa.array(strings, pa.string()))
        if structure_path(key) or members.is_member(key):
            path = members.field_path(structure_path(key) or key)
            values = (member_model.parsed(row, path) for row in rows)
            tagged = [one for value in values for one in member_model.tagged(value, path)]
            if structure_path(key):
                flags = {column_name(tag, at) for tag, at, _ in tagged}
                return other_values(self.schema(numbers), path) | flags
            strings = [value for *column, value in tagged if column == ["string", key]]
            return spellings_of(pa.array(strings, pa.string()))
        found: Spellings = frozenset()
        for column in columns_of(key):
            tag, path = split_column_name(column)
            values = pa.array([row.get((tag, path)) for row in rows], arrow_type(tag))
            if values.null_count < len(values):
                own = spellings_inside(column, values) if is_inner(key) else spellings_of(values)
                found = merged(found, own)
        return found

    async def apply(
        self, request: leaf_pb2.ApplyRequest, timeout_s: float | None = None
    ) -> leaf_pb2.ApplyResponse:
        raise AssertionError("nothing is pushed here")

    async def positions(
        self, request: leaf_pb2.PositionsRequest, timeout_s: float | None = None
    ) -> leaf_pb2.PositionsResponse:
        """Returns the current positions immediately, without waiting for ``min_positions``."""
        self.positions_asked += not request.spellings_of
        wanted = PositionVector.from_proto(request.min_positions)
        vectors = {n: self._vector(self.shards[n]) for n in request.shards}
        schema = self.schema(request.shards)
        known = request.known_schema_version == schema.version
        asked = list(request.spellings_of)
        self.spellings_asked += [sorted(asked)] if asked else []
        return leaf_pb2.PositionsResponse(
            spellings=[
                leaf_pb2.Spellings(flags=sorted(self.spellings(request.shards, path)))
                for path in asked
            ],
            shards=[
                leaf_pb2.ShardPositions(
                    shard=n,
                    positions=vector.to_proto(),
                    rows_stored=len(self.shards[n].rows),
                    schema_fingerprint=fingerprint_of(self.schema([n])),
                )
                for n, vector in vectors.items()
            ],
            schema=None if known else schema.to_proto(),
            reached=all(vector.reaches(wanted) for vector in vectors.values()),
        )

    async def execute(
        self, request: leaf_pb2.FragmentRequest, timeout_s: float | None = None
    ) -> AsyncIterator[leaf_pb2.FragmentResponse]:
        """Runs the fragment over the rows in the cut."""
        self.requests.append(request)
        await asyncio.sleep(self.delay_s)
        if self.failures:
            raise self.failures.pop(0)
        if self.damaged_shards & set(request.shards):
            raise AlderError(Reason.CORRUPT, "page 3 is damaged")
        check_assumptions(request.fragment.columns, partial(self.spellings, request.shards))
        cut = PositionVector.from_proto(request.at)
        if request.HasField("assumed"):
            views = [
                SimpleNamespace(schema=self.schema([n]), positions=self._vector(self.shards[n]))
                for n in request.shards
            ]
            if not all(one.positions.reaches(cut) for one in views):
                raise outdated("behind")
            request, cut = resolve(request, views)
        rows = [
            row
            for number in request.shards
            for row in self.shards[number].rows
            if request.latest or row[0] < cut[LOG_SOURCE, 0]
        ]
        table = self._run(request.fragment, rows)
        left_out = None
        if request.fragment.aggregation.HasField("top") and not request.groups.all:
            table, left_out = first_groups(request, table)
        trailer = leaf_pb2.FragmentTrailer()
        if request.groups.apart and self.sealed_below:
            table = self._apart(request, rows, trailer)
        self.rows_returned += table.num_rows
        data = to_bytes(table)
        half = len(data) // 2
        yield leaf_pb2.FragmentResponse(arrow=data[:half])
        yield leaf_pb2.FragmentResponse(arrow=data[half:])
        scans = [
            leaf_pb2.ShardScan(
                shard=number,
                rows_scanned=len(self.shards[number].rows),
                positions=self._vector(self.shards[number]).to_proto(),
            )
            for number in request.shards
            if number not in self.silent_shards
        ]
        if self.breaks_off:
            return
        trailer.shards.extend(scans)
        if left_out is not None:
            trailer.groups_left_out, trailer.groups_worst = True, left_out
        yield leaf_pb2.FragmentResponse(trailer=trailer)

    async def list_quarantine(
        self, request: quarantine_pb2.ShardQuarantineRequest, timeout_s: float | None = None
    ) -> AsyncIterator[common_pb2.QuarantinedRecord]:
        """Yields one made-up quarantined record per shard."""
        for number in self.shards:
            yield common_pb2.QuarantinedRecord(source=LOG_SOURCE, offset=100 - number, reason="no")

    async def describe(
        self, request: leaf_pb2.DescribeLeafRequest, timeout_s: float | None = None
    ) -> leaf_pb2.DescribeLeafResponse:
        """Returns the leaf's shards with their positions."""
        if self.failures:
            raise self.failures.pop(0)
        return leaf_pb2.DescribeLeafResponse(
            shards=[
                leaf_pb2.ShardDescription(
                    collection=self.collection,
                    shard=shard.number,
                    rows=len(shard.rows),
                    positions=self._vector(shard).to_proto(),
                )
                for shard in self.shards.values()
            ]
        )

    async def check_index(
        self, request: leaf_pb2.CheckIndexRequest, timeout_s: float | None = None
    ) -> leaf_pb2.CheckIndexResponse:
        """Reports one access path per shard, with a mismatch on shard 1."""
        self.checks.append(request)
        if self.failures:
            raise self.failures.pop(0)
        different = leaf_pb2.INDEX_VERDICT_DIFFERENT
        return leaf_pb2.CheckIndexResponse(
            checks=[
                leaf_pb2.IndexCheck(
                    shard=number,
                    path="postings",
                    predicates=4,
                    rows_compared=40,
                    verdict=different if number == 1 else leaf_pb2.INDEX_VERDICT_EQUAL,
                    detail="n in segment 0: = 3 leaves out log/0/3" if number == 1 else "",
                )
                for number in request.shards
                if number not in self.silent_shards
            ]
        )

    async def keep_partials(
        self, request: leaf_pb2.KeepPartialsRequest, timeout_s: float | None = None
    ) -> leaf_pb2.KeepPartialsResponse:
        """Reports one segment per shard and fragment, none of which is ready."""
        self.kept.append(request)
        if self.failures:
            raise self.failures.pop(0)
        total = len(request.shards or self.shards) * len(request.kept)
        return leaf_pb2.KeepPartialsResponse(segments_ready=0, segments_total=total)

    def _apart(
        self,
        request: leaf_pb2.FragmentRequest,
        rows: list[tuple[int, Document]],
        trailer: leaf_pb2.FragmentTrailer,
    ) -> pa.Table:
        """Groups the sealed rows and the other rows separately.

        The sealed rows' groups are left out if the request says that the aggregator has them
        cached.
        """
        sealed = [row for row in rows if row[0] < self.sealed_below]
        own = self._run(request.fragment, sealed)
        trailer.sealed_name = f"{min(self.shards)} {self.sealed_below} {len(sealed)}".encode()
        trailer.sealed_known = trailer.sealed_name in request.groups.known
        trailer.sealed_rows = 0 if trailer.sealed_known else own.num_rows
        others = self._run(request.fragment, [row for row in rows if row[0] >= self.sealed_below])
        return others if trailer.sealed_known else pa.concat_tables([own, others])

    def _physical(self, document: Document) -> dict[tuple[str, str], object]:
        if id(document) not in self._flattened:
            self._flattened[id(document)] = flattened(document)
        return self._flattened[id(document)]

    def _vector(self, shard: ShardModel) -> PositionVector:
        return PositionVector({(LOG_SOURCE, 0): shard.next_offset})

    def _run(self, fragment: leaf_pb2.Fragment, rows: list[tuple[int, Document]]) -> pa.Table:
        text = fragment.SerializeToString()
        key = text, tuple((offset, id(document)) for offset, document in rows)
        known = _RESULTS.get(key)
        if known is None or _VOLATILE.search(text):
            # Keeping the documents keeps their ids from being reused.
            known = self._computed(fragment, rows), rows
            _RESULTS.put(key, known)
        return known[0]

    def _computed(self, fragment: leaf_pb2.Fragment, rows: list[tuple[int, Document]]) -> pa.Table:
        physical = [self._physical(document) for _, document in rows]
        numbers, listed = member_model.columns(fragment.columns, physical)
        rows, physical = [rows[at] for at in numbers], [physical[at] for at in numbers]
        columns: dict[str, pa.Array] = {
            "_offset": pa.array([offset for offset, _ in rows], pa.int64()),
        }
        expressions = []
        for binding in fragment.columns:
            if binding.name in listed:
                expressions.append(f"p{len(columns)}::{binding.sql_type} AS {binding.name}")
                columns[f"p{len(columns)}"] = listed[binding.name]
                continue
            present = [
                tag for tag in binding.types if any((tag, binding.path) in row for row in physical)
            ]
            for tag in present:
                values = [row.get((tag, binding.path)) for row in physical]
                columns[f"p{len(columns)}"] = pa.array(values, arrow_type(tag))
            expression = _expression(binding, present)
            for tag, name in zip(reversed(present), reversed(list(columns)), strict=False):
                expression = expression.replace(quote(column_name(tag, binding.path)), name)
            expressions.append(f"{expression} AS {binding.name}")
        if any('"_doc"' in expression for expression in expressions):
            columns["_doc"] = pa.array([json.dumps(document) for _, document in rows], pa.string())
        with _database().cursor() as connection:
            connection.register("physical", pa.table(columns))
            projection = f"SELECT {', '.join(expressions) or '1 AS n'} FROM physical"
            for entry in engine_inputs(fragment, 1 << 30):
                connection.register(entry.registered_as, entry.physical)
                connection.execute(
                    f"CREATE TEMP VIEW {quote(entry.name)} AS SELECT {entry.select_list} "
                    f"FROM {quote(entry.registered_as)}"
                )
            filtered = filtered_sql(projection, fragment.key_filters)
            connection.execute(f"CREATE TEMP VIEW rows AS {filtered}")
            try:
                table: pa.Table = connection.sql(fragment.sql).to_arrow_table()
            except duckdb.Error as error:
                if TOO_LARGE in str(error):
                    raise AlderError(Reason.LIMIT, TOO_LARGE) from error
                raise AlderError(Reason.WRONG_TYPE, str(error).splitlines()[0]) from error
            return table


def first_groups(request: leaf_pb2.FragmentRequest, table: pa.Table) -> tuple[pa.Table, int | None]:
    """The top groups that a leaf must send, and the worst sort value if any group is left out."""
    top, wanted = request.fragment.aggregation.top, request.groups
    order = table.column(top.columns[0]).to_pylist() if len(top.columns) == 1 else []
    if top.sql or not all(isinstance(value, (int, Decimal, type(None))) for value in order):
        return table, None
    sign = 1 if top.descending else -1
    ranked = sorted((sign * value for value in order if value is not None), reverse=True)
    if len(ranked) <= top.rows:
        return table, None
    last = ranked[top.rows - 1]
    if wanted.HasField("threshold"):
        last = min(last, sign * wanted.threshold)
    names = [key.name for key in request.fragment.aggregation.keys]
    keys = list(zip(*(table.column(name).to_pylist() for name in names), strict=True))
    named = set()
    if wanted.keys:
        asked = from_bytes(wanted.keys)
        named = set(zip(*(column.to_pylist() for column in asked.columns), strict=True))
    mask = [
        (value is not None and sign * value >= last)
        or key in named
        or (top.with_null_keys and None in key)
        for value, key in zip(order, keys, strict=True)
    ]
    if all(mask):
        return table, None
    return table.filter(pa.array(mask)), int(sign * ranked[-1])


def _expression(binding: leaf_pb2.ColumnBinding, present: list[str]) -> str:
    match binding.path:
        case "_doc":
            return '"_doc"::JSON'
        case "_offset":
            return '"_offset"'
        case "_id":
            return "'log/0/' || \"_offset\""
        case "_source":
            return "'log'"
        case "_partition":
            return "0::INTEGER"
        case "_time":
            return "TIMESTAMP '2020-01-01' + to_seconds(\"_offset\")"
    if derived := derived_column(binding.path):
        assert derived.kind in {Derivation.PRESENT, Derivation.OBJECTS}, "only real leaves search"
        pointer = paths.json_pointer(paths.split(derived.roots[0])).replace("'", "''")
        if derived.kind is Derivation.OBJECTS:
            value = f"json_extract(\"_doc\"::JSON, '{pointer}')"
            return f"CASE WHEN json_type({value}) = 'OBJECT' AND {value} <> '{{}}' THEN {value} END"
        return f"nullif(json_type(\"_doc\"::JSON, '{pointer}') <> 'NULL', false)"
    if not binding.types and binding.sql_type != NULL_TYPE:
        pointer = paths.json_pointer(paths.split(binding.path)).replace("'", "''")
        return f"nullif(json_extract(\"_doc\"::JSON, '{pointer}'), 'null'::JSON)"
    columns = {tag: quote(column_name(tag, binding.path)) for tag in present}
    return value_expression(columns, binding.sql_type)


class DirectoryModel:
    """A ``NodeDirectory`` of model leaves and tailers."""

    def __init__(self, leaves: Mapping[str, LeafClient]) -> None:
        self.leaves = dict(leaves)
        self.tailers: dict[str, TailerClient] = {}

    def leaf(self, node_id: str) -> LeafClient:
        """Raises AlderError(UNAVAILABLE) for a leaf that is not in ``leaves``."""
        if node_id not in self.leaves:
            raise AlderError(Reason.UNAVAILABLE, f"node {node_id} is not known here")
        return self.leaves[node_id]

    def tailer(self, node_id: str) -> TailerClient:
        """Raises AlderError(UNAVAILABLE) for a tailer that is not in ``tailers``."""
        if node_id not in self.tailers:
            raise AlderError(Reason.UNAVAILABLE, f"node {node_id} is not known here")
        return self.tailers[node_id]


class CatalogModel:
    """A ``CatalogClient`` for views and saved queries. Its follower sees changes immediately."""

    def __init__(self) -> None:
        self.follower = CatalogFollower(self)

    async def define(
        self, request: catalog_pb2.DefineRequest, timeout_s: float | None = None
    ) -> catalog_pb2.DefineResponse:
        """Adds a version."""
        snapshot = self.follower.snapshot
        revision = self._change(definitions.defined(snapshot, request, ControllerSettings()))
        newest = self.follower.snapshot.definitions[request.name].newest
        return catalog_pb2.DefineResponse(version=newest.number, revision=revision)

    async def undefine(
        self, request: catalog_pb2.UndefineRequest, timeout_s: float | None = None
    ) -> catalog_pb2.UndefineResponse:
        """Drops a definition."""
        revision = self._change(definitions.undefined(self.follower.snapshot, request))
        return catalog_pb2.UndefineResponse(revision=revision)

    async def create_alert(self, request: object, timeout_s: float | None = None) -> None:
        raise AlderError(Reason.UNSUPPORTED, "this model stores no alerts")

    drop_alert = list_alerts = create_alert

    async def edit_catalog(self, request: object, timeout_s: float | None = None) -> None:
        raise AlderError(Reason.UNSUPPORTED, "this model can't rename")

    async def accelerate(
        self, request: catalog_pb2.AccelerateRequest, timeout_s: float | None = None
    ) -> catalog_pb2.AccelerateResponse:
        """Turns acceleration on or off."""
        revision = self._change(definitions.accelerated(self.follower.snapshot, request))
        return catalog_pb2.AccelerateResponse(revision=revision)

    async def add_columns(
        self, request: catalog_pb2.AddColumnsRequest, timeout_s: float | None = None
    ) -> catalog_pb2.AddColumnsResponse:
        """Changes nothing."""
        return catalog_pb2.AddColumnsResponse()

    async def alter_collection(self, request, timeout_s=None):
        """Changes nothing."""
        return catalog_pb2.AlterCollectionResponse()

    def _change(self, changes: Sequence[Change]) -> int:
        state = CatalogState(self.follower.snapshot)
        if changes:
            self.follower.snapshot = state.applied(changes).snapshot
        return self.follower.snapshot.revision


class LogModel:
    """A ``LogClient`` with fixed end offsets, whose records were appended one second apart."""

    def __init__(self, ends: Mapping[str, int]) -> None:
        self.ends = ends

    async def offsets(
        self, request: log_pb2.OffsetsRequest, timeout_s: float | None = None
    ) -> log_pb2.OffsetsResponse:
        """Returns the end offset of the topic's only partition."""
        return log_pb2.OffsetsResponse(
            partitions=[log_pb2.PartitionOffsets(partition=0, end_offset=self.ends[request.topic])]
        )

    async def append(self, requests, timeout_s: float | None = None) -> log_pb2.AppendResponse:
        """Accepts only a statement that changes no row."""
        assert not any([one.records async for one in requests])
        return log_pb2.AppendResponse()

    async def read(
        self, request: log_pb2.ReadRequest, timeout_s: float | None = None
    ) -> log_pb2.ReadResponse:
        """Returns one record's timestamp. The last record is one second old at :data:`NOW_US`."""
        end = self.ends[request.topic]
        appended_us = NOW_US - (end - request.offset) * 1_000_000
        table = pa.table({"timestamp_us": pa.array([appended_us], pa.int64())})
        return log_pb2.ReadResponse(offset=request.offset, records=to_bytes(table), end_offset=end)


def _slot_of(document: Document, sharding: Sharding) -> int | None:
    if (value := document.get(sharding.path)) is None:
        return None
    is_bare = isinstance(value, str) and not sharding.hashes_json
    return sharding.slot_of_text(value if is_bare else json.dumps(value))


class Cluster:
    """Collections spread over shards and leaves, and an aggregator over them."""

    def __init__(
        self,
        collections: Mapping[str, Iterable[Document]],
        shards: int = 3,
        settings: AggregatorSettings | None = None,
        shard_by: Mapping[str, str] | None = None,
        leaves: int = 2,
        key_form: KeyForm = KeyForm.VERBATIM,
    ) -> None:
        """``shard_by``: top-level fields by whose values the rows of collections are sharded."""
        self._runner = asyncio.Runner()
        self._appended: list[tuple[LeafModel, ShardModel, Document]] = []
        self.leaves: dict[str, LeafModel] = {}
        known = {}
        ends = {}
        for index, (name, documents) in enumerate(collections.items()):
            models = [ShardModel(number) for number in range(shards)]
            for offset, document in enumerate(documents):
                slot = _slot_of(document, Sharding("", (shard_by or {}).get(name, ""), key_form))
                place = offset * 7 % shards if slot is None else slot * shards // SLOTS
                models[place].rows.append((offset, document))
                ends[name] = offset + 1
            for model in models:
                model.next_offset = ends.get(name, 0)
            ends.setdefault(name, 0)
            placed = [f"{name}-leaf-{number % leaves}" for number in range(shards)]
            for leaf in sorted(set(placed)):
                own = [m for m, owner in zip(models, placed, strict=True) if owner == leaf]
                self.leaves[leaf] = LeafModel(name, own)
            known[name] = Collection(
                name,
                index + 1,
                shard_by_path=(shard_by or {}).get(name, ""),
                key_form=key_form,
                sources=(Source(LOG_SOURCE, "log", "t", (SourcePartition(0),)),),
                shards=tuple(
                    Shard(number, begin, end, placed[number])
                    for number, (begin, end) in enumerate(split_evenly(shards))
                ),
            )
        nodes = {leaf: Node(leaf, catalog_pb2.NODE_ROLE_LEAF, "", True) for leaf in self.leaves}
        catalog = CatalogModel()
        self.follower = catalog.follower
        self.follower.snapshot = Snapshot(1, known, nodes)
        self.directory = DirectoryModel(self.leaves)
        self.settings = settings or AggregatorSettings(catalog_wait_s=0.0)
        self.aggregator = Aggregator(
            self.follower,
            self.directory,
            LogModel(ends),
            self.settings,
            catalog=catalog,
            wall_clock_us=lambda: NOW_US,
            new_query_id=lambda: "q1",
        )

    def ask(
        self, sql: str, plan_class: str = "", timeout_s: float | None = None, **request: object
    ) -> tuple[pa.Table, query_pb2.ExecuteTrailer]:
        """The result of a query and its trailer."""
        message = query_pb2.ExecuteRequest(sql=sql, plan_class=plan_class, **request)

        async def collect() -> tuple[pa.Table, query_pb2.ExecuteTrailer]:
            parts = []
            trailer = query_pb2.ExecuteTrailer()
            async for response in self.aggregator.execute(message, timeout_s=timeout_s):
                parts.append(response.arrow)
                if response.HasField("trailer"):
                    trailer = response.trailer
            return join_chunks(parts), trailer

        return self.run(collect())

    async def aggregate(self, sql: str) -> list[tuple[object, ...]]:
        """Returns the rows of a query.

        A coroutine, so that several queries can run concurrently.
        """
        message = query_pb2.ExecuteRequest(sql=sql)
        parts = [response.arrow async for response in self.aggregator.execute(message)]
        return list(zip(*[one.to_pylist() for one in join_chunks(parts).columns], strict=True))

    def append(self, collection: str, document: Document, only_schema: bool = False) -> None:
        """Appends a document. With ``only_schema``, queries see its fields but not its row."""
        leaves = [leaf for leaf in self.leaves.values() if leaf.collection == collection]
        shards = [shard for leaf in leaves for shard in leaf.shards.values()]
        offset = shards[0].next_offset
        slot = _slot_of(document, Sharding.of(self.follower.snapshot.collections[collection]))
        number = shards[0].number if slot is None else slot * len(shards) // SLOTS
        leaf = next(one for one in leaves if number in one.shards)
        leaf.shards[number].rows.append((1 << 30 if only_schema else offset, document))
        self._appended.append((leaf, leaf.shards[number], document))
        leaf.changes += 1000
        for shard in shards:
            shard.next_offset = offset + 1

    def undo_appends(self) -> None:
        """Removes the appended documents and their fields, as a rebuild might."""
        for leaf, shard, document in self._appended:
            shard.rows[:] = [row for row in shard.rows if row[1] is not document]
            leaf.changes += 1000

    def run[T](self, call: Coroutine[object, object, T]) -> T:
        """Runs a coroutine in this cluster's event loop."""
        return self._runner.run(call)

    def rows(self, sql: str, plan_class: str = "", **request: object) -> list[tuple[object, ...]]:
        """The rows of a query."""
        table, _ = self.ask(sql, plan_class, **request)
        return list(zip(*[column.to_pylist() for column in table.columns], strict=True))

    def close(self) -> None:
        """Closes the aggregator."""
        self.run(self.aggregator.close())
        self._runner.close()
