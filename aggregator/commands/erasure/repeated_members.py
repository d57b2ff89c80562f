"""Finds the records that repeat a member, for the receipt of an ERASE.

Their rows have only the last value, so a query can't test the earlier ones. Like any row that does
not meet the condition, such a row stays. The receipt says where its record is.
"""

import asyncio
import json
import time
from collections.abc import AsyncGenerator
from contextlib import aclosing, suppress
from typing import Final

import numpy as np
import orjson
import pyarrow as pa

from aggregator.commands.log_reading import records_before
from aggregator.commands.model import Server
from aggregator.execution.model import Run
from alder.catalog.model import LOG_SOURCE, Collection
from alder.catalog.positions import PartitionKey, PositionVector
from alder.conversion.log_records import VALUE
from alder.v1.erasure_pb2 import EraseRequest, TextCondition
from alder_common.records.erasures import RecordSet, text_matches

TIME_SHARE: Final = 0.1
"""How much of its remaining time a statement searches, so that a large log can't make it fail."""
_PARSED_RECORDS: Final = 256


async def report_repeated_members(
    run: Run,
    server: Server,
    collection: Collection,
    at: PositionVector,
    condition: TextCondition,
    request: EraseRequest,
) -> None:
    """Adds to the request what its records leave behind in repeated members."""
    erased, matches, others = RecordSet.from_proto(request.records), [], []
    until_s = time.monotonic() + server.queries.left_s(run) * TIME_SHARE
    # Files and topics are not searched. If they have erased records, the receipt names them.
    is_partial = collection.has_external_sources and not erased.outside_log
    async with aclosing(_log_values(run, server, collection, at)) as batches:
        async for key, first, values in batches:
            if time.monotonic() > until_s:
                is_partial = True
                break
            if rows := await asyncio.to_thread(_find_repeating, values):
                is_match = await asyncio.to_thread(text_matches, condition, values.take(rows))
                offsets = first + np.array(rows)
                matches.append((key, offsets[is_match]))
                others.append((key, offsets[~is_match]))
    request.repeated_member_matches.CopyFrom((RecordSet.of(matches) - erased).to_proto())
    request.has_untested_members = is_partial or bool(RecordSet.of(others) - erased)


async def _log_values(
    run: Run, server: Server, collection: Collection, at: PositionVector
) -> AsyncGenerator[tuple[PartitionKey, int, pa.Array]]:
    for key, end in at.offsets.items():
        if key[0] == LOG_SOURCE:
            batches = records_before(run, server, collection.name, key[1], end, skips_trimmed=True)
            async for first, records in batches:
                yield key, first, records[VALUE].combine_chunks()


def _find_repeating(values: pa.Array) -> list[int]:
    """The indexes of the documents in which an object repeats a member."""
    rows: list[int] = []
    for begin in range(0, len(values), _PARSED_RECORDS):
        texts = values.slice(begin, _PARSED_RECORDS).to_pylist()
        if _may_repeat(b"[" + b",".join(filter(None, texts)) + b"]"):
            rows += (row for row, text in enumerate(texts, begin) if _repeats(text))
    return rows


def _may_repeat(text: bytes) -> bool:
    """A round trip drops a repeated member, and with it the quotes around its name."""
    quotes = text.count(b'"') + text.count(rb"\u0022")
    try:
        return orjson.dumps(orjson.loads(text)).count(b'"') != quotes
    except orjson.JSONDecodeError, orjson.JSONEncodeError:
        return True


def _repeats(text: bytes) -> bool:
    found = []

    def note_object(pairs: list[tuple[str, object]]) -> None:
        found.append(len(dict(pairs)) < len(pairs))

    with suppress(ValueError, RecursionError):  # Invalid records are in quarantine.
        json.loads(text, object_pairs_hook=note_object, parse_int=str)
        return any(found)
    return False
