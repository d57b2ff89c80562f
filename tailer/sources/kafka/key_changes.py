"""Finds the large values that Debezium omits from a row whose primary key has changed.

Debezium writes such a change as a deletion of the old key and a creation of the new one, whose
header ``__debezium.oldkey`` names the old key. The row's earlier documents are in another shard, so
the values are taken from the old key's earlier records in the partition instead. The result depends
only on the partition's log (invariant I1). A value that is not found keeps its placeholder, and the
leaf then quarantines the row.
"""

import base64
import json
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field, replace
from decimal import Decimal
from typing import Any, Final, NamedTuple

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.compute as pc
from confluent_kafka import Consumer, Message, TopicPartition

from alder.catalog.kafka_url import TopicUrl
from alder.catalog.model import DEBEZIUM_DELETED, Collection
from alder_common.records.change_events import PLACEHOLDERS
from tailer.sources.kafka.clients import KafkaClients
from tailer.sources.kafka.records import keys_of, values_of
from tailer.sources.kafka.rereading import records_before
from tailer.sources.kafka.values import SchemaKeys, ValueFormat, decode_values
from tailer.sources.model import RawBatch

SEARCHED_OFFSETS_MAX: Final = 1_000_000
"""How far back the values are searched. The partition waits meanwhile."""
_KEY_CHANGES_MAX: Final = 32
"""The number of a row's key changes that are followed back."""
_FIRST_WINDOW: Final = 1_000
_QUEUE_BYTES: Final = 8 << 20
_FETCH_WAIT_MS: Final = 10
"""A fetch that waits at the end of the partition delays the next window."""
_OLD_KEY: Final = "__debezium.oldkey"
_NEW_KEY: Final = "__debezium.newkey"
_RUN: Final = "__debezium.context.runId"
_DECODER: Final = json.JSONDecoder(parse_int=orjson.Fragment, parse_float=orjson.Fragment)
_INVALID: Final = (ValueError, TypeError, LookupError, AttributeError, RecursionError, SystemError)
"""What a record of another shape causes. The last is for a header name that is not UTF-8."""
_TRUE: Final = ("true", True)
Row = dict[str, Any]


class _Event(NamedTuple):
    """A parsed record, and its row. A deletion has no row, and an invalid record an empty one.

    ``other_key`` is set for a key change: the old key of a row, in the form of :func:`_key_text`,
    or the new key of a deletion. ``run`` identifies the connector's run, and ``position`` is that
    of a streamed change in the database's log.
    """

    offset: int
    row: Row | None
    record: object = None
    other_key: bytes = b""
    run: object = None
    position: int | None = None


@dataclass(slots=True)
class _Search:
    """The search for some members of ``row`` among the records of the key that ``move`` has left.

    ``sources`` has the latest event that tells each member, and ``last`` the key's latest event.
    ``first_moves`` has the offset at which the key was first changed to each other key.

    After a crash, the connector sends changes again, so a record before ``move`` may be a later
    change of another row. Positions tell such records apart. Without them, a value from an earlier
    run is rejected if the same key change precedes it.
    """

    row: Row
    names: set[str]
    move: _Event
    sources: dict[str, _Event] = field(default_factory=dict)
    last: _Event | None = None
    first_moves: dict[bytes, int] = field(default_factory=dict)

    @property
    def begin(self) -> int:
        return self.move.offset - SEARCHED_OFFSETS_MAX

    def add(self, event: _Event) -> None:
        offset, position = event.offset, self.move.position
        if not self.begin <= offset < self.move.offset:
            return
        if self.last is None or offset > self.last.offset:
            self.last = event
        if event.row is None:
            self.first_moves[event.other_key] = min(
                offset, self.first_moves.get(event.other_key, offset)
            )
        elif position is None or (event.position or 0) <= position:
            for name in self.names - (
                set() if event.other_key else PLACEHOLDERS.names_in(event.row)
            ):
                if offset > self.sources.get(name, _Event(-1, None)).offset:
                    self.sources[name] = event

    def is_complete(self) -> bool:
        return len(self.sources) == len(self.names) and all(
            map(self._is_sure, self.sources.values())
        )

    def finish(self) -> Iterator[_Search]:
        """Fills in the values that were found, and yields the searches under still older keys."""
        # Without the deletion, the key may have continued in a partition that was added.
        if self.last is None or self.last.row is not None:
            return
        older: dict[int, _Search] = {}
        for name, event in self.sources.items():
            is_repeat = self.first_moves[self.last.other_key] < event.offset
            if not event.row or name not in event.row or (is_repeat and not self._is_sure(event)):
                continue
            if PLACEHOLDERS.names_in({name: event.row[name]}):
                older.setdefault(event.offset, _Search(self.row, set(), event)).names.add(name)
            else:
                self.row[name] = event.row[name]
        yield from older.values()

    def _is_sure(self, event: _Event) -> bool:
        move = self.move
        return move.position is not None or (move.run is not None and move.run == event.run)


class KeyChanges:
    """Completes the rows of one partition whose key has changed."""

    def __init__(
        self,
        clients: KafkaClients,
        url: TopicUrl,
        partition: int,
        collection: Collection,
        formats: tuple[ValueFormat, SchemaKeys | None],
    ) -> None:
        self._clients, self._url, self._partition = clients, url, partition
        self._has_envelope = bool(collection.settings.envelope)
        self._format, self._key_format = formats

    def complete(self, batch: RawBatch, messages: Sequence[Message]) -> RawBatch:
        """Fills in what it finds. Raises AlderError(UNAVAILABLE) and KafkaException."""
        if batch.columns is None or "json:_headers" not in batch.columns.column_names:
            return batch
        is_moved = pc.match_substring(batch.columns["json:_headers"].combine_chunks(), _OLD_KEY)
        if not is_moved.true_count:
            return batch
        lacks = pc.and_(is_moved, pc.match_substring_regex(batch.records, PLACEHOLDERS.pattern))
        places = np.flatnonzero(lacks.fill_null(False)).tolist()
        if not places:
            return batch
        chosen = [messages[at] for at in places]
        events = list(self._decode(chosen, self._keys(chosen)))
        moves = {at: one for at, one in zip(places, events, strict=True) if one.other_key}
        searches = [
            _Search(one.row, PLACEHOLDERS.names_in(one.row), one)
            for one in moves.values()
            if one.row
        ]
        with closing(self._clients.consumer(self._url, _QUEUE_BYTES, _FETCH_WAIT_MS)) as consumer:
            for _ in range(_KEY_CHANGES_MAX):
                self._search(consumer, searches)
                searches = [older for one in searches for older in one.finish()]
        records = batch.records.to_pylist()
        for at, event in moves.items():
            records[at] = orjson.dumps(event.record)
        return replace(batch, records=pa.array(records, pa.binary()))

    def _search(self, consumer: Consumer, searches: list[_Search]) -> None:
        """Reads backwards in growing windows, because most key changes are of recent rows."""
        if not searches:
            return
        first = self._clients.offsets_at(self._url, (self._partition,), 0)[self._partition]
        end, window = max(one.move.offset for one in searches), _FIRST_WINDOW
        while searches and end > first:
            by_key = defaultdict[bytes, list[_Search]](list)
            for search in searches:
                by_key[search.move.other_key].append(search)
            begin = max(first, min(one.begin for one in searches), end - window)
            consumer.assign([TopicPartition(self._url.topic, self._partition, begin)])
            for messages in records_before(self._clients, self._url, consumer, end):
                self._add(messages, by_key)
            end, window = begin, 2 * window
            searches = [one for one in searches if one.begin < end and not one.is_complete()]

    def _add(self, messages: Sequence[Message], by_key: dict[bytes, list[_Search]]) -> None:
        pairs = zip(messages, self._keys(messages), strict=True)
        if wanted := [(message, key) for message, key in pairs if key in by_key]:
            events = self._decode(*zip(*wanted, strict=True))
            for (_, key), event in zip(wanted, events, strict=True):
                for search in by_key[key]:
                    search.add(event)

    def _keys(self, messages: Sequence[Message]) -> list[bytes]:
        keys, key_format = keys_of(messages), self._key_format
        if keys is None:
            return [b""] * len(messages)
        return list(map(_key_text, (key_format.texts(keys)[0] if key_format else keys).to_pylist()))

    def _decode(self, messages: Sequence[Message], keys: Sequence[bytes]) -> Iterator[_Event]:
        found = decode_values(self._format, values_of(messages))
        for at, (message, key, text) in enumerate(zip(messages, keys, found.texts, strict=True)):
            event = _Event(message.offset() or 0, {})
            if at not in found.reasons:
                with suppress(*_INVALID):
                    event = self._parse(event.offset, dict(message.headers() or ()), key, text)
            yield event

    def _parse(self, offset: int, headers: dict[str, Any], key: bytes, text: bytes) -> _Event:
        record = _DECODER.decode(text.decode()) if text else None
        orjson.dumps(record)  # It refuses some values that the parser accepts.
        row, position = _payload(record), None
        if row is None or (
            row.get("op") == "d" if self._has_envelope else row.get(DEBEZIUM_DELETED) in _TRUE
        ):
            return _Event(offset, None, other_key=headers.get(_NEW_KEY) or b"")
        if self._has_envelope:
            source = orjson.loads(orjson.dumps(row.get("source") or {}))
            number = str(source.get("lsn", source.get("scn")))
            position = int(number) if number.isdecimal() and row["op"] != "r" else None
            row = row["after"]
        if not isinstance(row, dict):
            return _Event(offset, {})
        old_key = headers.get(_OLD_KEY) or b""
        old_key = old_key and _old_key_text(old_key, key, self._key_format is not None)
        return _Event(offset, row, record, old_key, headers.get(_RUN), position)


def _payload(value: Any) -> Any:
    is_wrapped = isinstance(value, dict) and value.keys() == {"schema", "payload"}
    return value["payload"] if is_wrapped else value


def _key_text(key: bytes | None) -> bytes:
    """The compact JSON of a record's key, without its schema."""
    try:
        return orjson.dumps(_payload(orjson.loads(key or b"")))
    except _INVALID:
        return b""


def _old_key_text(header: str | bytes, new_key: bytes, is_avro: bool) -> bytes:
    """A header has a decimal as a number. A key has a string: in base64, unless it is from Avro."""
    old, new = _payload(orjson.loads(header)), orjson.loads(new_key)
    for name, value in _payload(json.loads(header, parse_float=Decimal, parse_int=Decimal)).items():
        if isinstance(value, Decimal) and isinstance(new.get(name), str):
            number = int(str(value).partition("E")[0].replace(".", ""))
            data = number.to_bytes((number + (number < 0)).bit_length() // 8 + 1, signed=True)
            old[name] = f"{value:f}" if is_avro else base64.b64encode(data).decode()
    return orjson.dumps(old)
