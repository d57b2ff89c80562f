"""Reads what the leaves have made of a request's records, for :mod:`outcomes`.

The queries need no privilege, so they must reveal no more than the results of the items.
"""

from collections.abc import Collection as Several
from itertools import accumulate, groupby
from typing import Final

import orjson

from alder.catalog import paths
from alder.catalog.field_types import quote
from alder.catalog.model import LOG_SOURCE, Collection
from alder.catalog.positions import PositionVector
from alder.conversion import arrow_ipc, parameters
from alder.v1 import quarantine_pb2, query_pb2
from alder_common.interfaces.tiers import QUARANTINE_RECORDS_MAX
from alder_server.gateways.backend import Backend, sized_work
from alder_server.gateways.http.elasticsearch.outcomes import UNKNOWN_CONTENT, Row
from alder_server.gateways.intake import collections
from alder_server.gateways.intake.checks import version_numbers
from tailer.decode.engine import sql_text

LOOKUP_TIMEOUT_S: Final = 5.0
"""Short, because shippers must be able to go on while indexing is behind."""
_QUERY_CHARACTERS: Final = 1 << 17
"""Keeps the ids of one query below the limit on the size of a statement."""


async def read_rows(
    backend: Backend, collection: Collection, ids: Several[str], offset: int, compares: bool
) -> dict[str, Row]:
    """The row that each id had before ``offset``. Only with ``compares`` it has a digest."""
    name, version_path = collection.name, collection.settings.version_path
    document = paths.system_column("_doc")
    digest = f"md5({document}::VARCHAR)" if compares else f"'{UNKNOWN_CONTENT}'"
    version = "'null'"
    if version_path:
        pointer = sql_text(paths.json_pointer(paths.split(version_path)))
        version = f"coalesce(json_extract({document}, {pointer})::VARCHAR, 'null')"
    row_id, source, partition, position = map(
        paths.system_column, ("_id", "_source", "_partition", "_offset")
    )
    own_offset = f"if({source} = '{LOG_SOURCE}' AND {partition} = 0, {position}, -1)"
    items = f"{row_id}, {digest}, {own_offset}, {version}"
    sql = f"SELECT {items} FROM {quote(name)} WHERE {row_id} = ANY (?)"
    service, rows = backend.unguarded_query or backend.query, dict[str, Row]()
    ends = accumulate(len(one) + 8 for one in ids)
    for _, batch in groupby(ids, lambda _: next(ends) // _QUERY_CHARACTERS):
        request = query_pb2.ExecuteRequest(sql=sql, parameters=parameters.to_proto([list(batch)]))
        request.as_of.add(collection=name, positions=_position(offset).to_proto())
        pieces = [one.arrow async for one in service.execute(request, LOOKUP_TIMEOUT_S)]
        table = arrow_ipc.join_chunks(pieces)
        found, digests, offsets, texts = (one.to_pylist() for one in table.columns)
        values = list(map(orjson.loads, texts))
        versions = await sized_work(table.nbytes, version_numbers, values)
        rows.update(zip(found, map(Row, digests, offsets, versions, strict=True), strict=True))
    return rows


async def has_integer_keys(backend: Backend, collection: Collection) -> bool:
    """True if all keys that a collection has stored are integers. Raises AlderError."""
    key = ".".join(map(quote, paths.split(collection.key_path)))
    sql = f"SELECT typeof({key}) FROM {quote(collection.name)} LIMIT 1"
    service, request = backend.unguarded_query or backend.query, query_pb2.ExecuteRequest(sql=sql)
    pieces = [one.arrow async for one in service.execute(request, LOOKUP_TIMEOUT_S)]
    return bool(arrow_ipc.join_chunks(pieces).column(0).to_pylist() == ["BIGINT"])


async def read_quarantined(
    backend: Backend, name: str, offsets: range, partition: int = 0
) -> set[int]:
    """Those of ``offsets`` whose records went to quarantine."""
    end = PositionVector({(LOG_SOURCE, partition): offsets.stop})
    await collections.wait_until_visible(backend, name, end, LOOKUP_TIMEOUT_S)
    service, found = backend.unguarded_query or backend.query, set[int]()
    request = quarantine_pb2.QuarantineRequest(
        collection=name, records_max=min(len(offsets), QUARANTINE_RECORDS_MAX)
    )
    request.after.source, request.after.offset = LOG_SOURCE, offsets.start - 1
    request.after.partition = partition
    while True:
        page = [one async for one in service.list_quarantine(request, LOOKUP_TIMEOUT_S)]
        own = [
            one.offset
            for one in page
            if (one.source, one.partition) == (LOG_SOURCE, partition) and one.offset in offsets
        ]
        found.update(own)
        if len(own) < request.records_max:
            return found
        request.after.offset = own[-1]


def _position(offset: int) -> PositionVector:
    return PositionVector({(LOG_SOURCE, 0): offset})
