"""Previews and loads an uploaded file, with the readers of ``alder ingest``.

No state is kept between requests, so a preview, a load and a retry may reach different aggregators.
"""

import asyncio
import hashlib
import re
import threading
import time
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import aclosing, asynccontextmanager
from functools import partial
from typing import Any, Final

import orjson

from aggregator.protection.query_quotas import counted_as_query
from alder.auth.model import Identity
from alder.auth.quotas import Quotas
from alder.catalog.conventions import Conventions
from alder.catalog.model import check_collection_name
from alder.catalog.positions import PositionVector
from alder.catalog.read_options import collect_options
from alder.client.token import Token
from alder.common_errors import invalid, over_limit, unsupported
from alder.conversion.documents import Target
from alder.conversion.rejections import Rejections
from alder.errors import AlderError, Reason
from alder.v1.catalog_pb2 import AddConventionsRequest
from alder_common.processes.limited_process import LimitedProcess, LimitExceeded, Limits
from alder_server.gateways.backend import TIMEOUT_S
from alder_server.gateways.http.call import Call, media_type
from alder_server.gateways.http.errors import error_response
from alder_server.gateways.intake import collections, earlier_load, idempotency
from alder_server.gateways.intake.file_reader import FileReader
from alder_server.ingest.event_times import describe_time
from tailer.sources.files.json.mongodb_exports import keeps_wrappers, names_wrapper

PARAMETERS: Final = ("filename", "modified_ms", "option")
FILE_BYTES_MAX: Final = 100 << 20
"""``console/upload/requests.js`` has the same limit."""
CONVERTED_BYTES_MAX: Final = 1 << 30
UPLOAD_S: Final = 300.0
LIMITS: Final = Limits(cpu_s=120, memory_bytes=1 << 30)
WORKER_BYTES: Final = 192 << 20
_WORKER_S: Final = 1.0
"""The memory and time that a worker needs for its libraries, which don't count against quotas."""
READERS_MAX: Final = 2
ALL_READERS_MAX: Final = READERS_MAX + 1
"""The files of one user, and of all users, that are read at once. No user can take every worker."""
_READERS: Final[Counter[str]] = Counter()
_LINES: Final = "application/x-ndjson"
_Reader = Callable[..., Awaitable[Any]]
"""Calls the named method of a FileReader in its worker process."""


async def preview(call: Call) -> None:
    """Responds with the columns and first rows of the file in the body."""
    await _check(call)
    async with _worker(call.identity) as reader:
        await _receive(call, reader)
        result = await reader("preview")
    await call.reply(result)


async def load(call: Call) -> None:
    """Appends the records of the file in the body, except those that an earlier request stored."""
    async with aclosing(_load(call)) as steps:
        if call.request.headers.get("accept") == _LINES:
            await call.stream(_lines(steps), _LINES)
        else:
            await call.reply([step async for step in steps][-1])


async def _lines(steps: AsyncIterator[object]) -> AsyncIterator[bytes]:
    # An error before the first line still gets its HTTP status.
    yield orjson.dumps(await anext(steps)) + b"\n"
    try:
        async for step in steps:
            yield orjson.dumps(step) + b"\n"
    except AlderError as error:
        yield bytes(error_response(error).body)


async def _load(call: Call) -> AsyncGenerator[object]:
    """Yields the progress before each append, and finally the result."""
    backend, name = call.backend, call.name
    is_new = await _check(call)
    async with _worker(call.identity) as reader:
        await _receive(call, reader)
        # Converting everything first means that a file over a limit changes nothing.
        count, digest = await reader("convert", CONVERTED_BYTES_MAX)
        producer = _producer(call, digest)
        find = partial(reader, "choose_time_path")
        collection = await collections.opened(backend, call.identity, name, call.time, find)
        if unsaved := await reader("new_conventions", name):
            await backend.catalog.add_conventions(unsaved, TIMEOUT_S)
        # With a key, the caller says that this is a retry, which must not undo later changes.
        has_key = call.headers.get(idempotency.HEADER)
        count_repeated = idempotency.count_stored if has_key else earlier_load.count_kept
        repeated = await count_repeated(backend, name, producer)
        # The changes of a key are ordered only within one partition.
        target = Target(name, 0 if collection.key_path else None)
        ends, rejections = PositionVector(), Rejections()
        while request := await reader("next_message", target):
            yield {"stored": request.sequence, "documents": count}
            request.producer = producer
            stored = await collections.append(backend, request, rejections, request.sequence)
            ends = ends.merged(stored)
        result = await reader("summary", rejections.count, rejections.explain("record"))
    if is_new:
        result["event_time"] = describe_time(collection)
    yield {**result, "repeated": repeated, "positions": str(Token({name: ends}))}


def _producer(call: Call, digest: str) -> str:
    """The log skips the records that a producer has already appended, which makes a retry safe."""
    key = call.headers.get(idempotency.HEADER, "")
    return "file-" + hashlib.sha256(f"{call.identity.user}\n{key}\n{digest}".encode()).hexdigest()


async def _check(call: Call) -> bool:
    """Refuses what can be refused without reading the body. True if the collection is missing."""
    check_collection_name(call.name)
    is_new = await collections.must_create(call.backend, call.identity, call.name)
    headers = call.request.headers
    _check_size(int(headers.get("content-length", 0)))
    if "content-encoding" in headers or media_type(call.headers).startswith("multipart/"):
        raise unsupported("send the file itself as the body, without a form or a Content-Encoding")
    return is_new


def _check_size(size_bytes: int) -> None:
    if size_bytes > FILE_BYTES_MAX:
        raise over_limit(
            f"the file exceeds {FILE_BYTES_MAX >> 20} MiB; compress it, or use `alder ingest`"
        )


async def _receive(call: Call, reader: _Reader) -> None:
    given = call.request.query_params
    modified_ms = given.get("modified_ms", str(time.time_ns() // 1_000_000))
    if not re.fullmatch(r"-?[0-9]{1,14}", modified_ms):
        raise invalid("the URL parameter modified_ms must be a Unix time in milliseconds")
    size_bytes = 0
    try:
        async with asyncio.timeout(UPLOAD_S):
            async for piece in call.body:
                size_bytes += len(piece)
                _check_size(size_bytes)
                if piece:
                    await reader("receive", piece)
    except TimeoutError:
        raise invalid(f"the file did not arrive within {UPLOAD_S:g} s") from None
    if not size_bytes:
        raise invalid("the file is empty")
    options = collect_options(one.partition("=")[::2] for one in given.getlist("option"))
    known = call.backend.follower.snapshot.collections.get(call.name)
    keeps = keeps_wrappers(known) if known else names_wrapper(call.time.path or "")
    conventions = None
    if known:  # This process may not have seen yet what the previous upload has stored.
        lookup = AddConventionsRequest(collection=call.name)
        conventions = Conventions.from_proto(
            await call.backend.catalog.add_conventions(lookup, TIMEOUT_S)
        )
    name = given.get("filename") or "the file"
    await reader("open", name, int(modified_ms), options, keeps, conventions)


@asynccontextmanager
async def _worker(caller: Identity) -> AsyncIterator[_Reader]:
    """Gives each file a new process, which frees all of its memory afterwards."""
    own = _READERS[caller.user]
    if own >= READERS_MAX or _READERS.total() >= ALL_READERS_MAX:
        message = (
            f"{own} of your files and {_READERS.total() - own} others are being read; retry shortly"
        )
        raise AlderError(Reason.OVERLOADED, message, 1.0)
    limits = _limits(caller.quotas)
    process, cancelled = LimitedProcess(FileReader), threading.Event()

    async def close() -> None:
        try:
            await asyncio.to_thread(process.close)
        finally:
            _READERS[caller.user] -= 1
            if not _READERS[caller.user]:
                del _READERS[caller.user]

    with counted_as_query(caller):
        _READERS[caller.user] += 1
        try:
            yield lambda *arguments: asyncio.to_thread(process.call, limits, cancelled, *arguments)
        except LimitExceeded as error:
            cause = "" if limits == LIMITS else f", the limit under the quotas of {caller.user}"
            raise over_limit(
                f"reading the file {error.message}{cause}; load it with `alder ingest`"
            ) from None
        finally:
            cancelled.set()
            # Without the shield, a disconnect could cancel this before a thread starts it.
            await asyncio.shield(close())


def _limits(quotas: Quotas) -> Limits:
    """A worker's limits, lowered to the quotas of a query plus what an idle worker needs."""
    memory_bytes = WORKER_BYTES + (quotas.query_memory_bytes or LIMITS.memory_bytes)
    cpu_s = _WORKER_S + (quotas.query_time_s or LIMITS.cpu_s)
    return Limits(min(cpu_s, LIMITS.cpu_s), min(memory_bytes, LIMITS.memory_bytes))
