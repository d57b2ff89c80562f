"""Deduplicates retried appends, by tracking how many records each producer has appended.

A producer numbers its records from 0 in each topic. The producer's progress is written in the same
atomic batch as its records, so progress and records agree after any crash.

A connector is a producer that numbers its messages, and stores the state from which it resumes.
"""

import re
import struct
from collections import OrderedDict
from collections.abc import Mapping
from itertools import starmap
from types import MappingProxyType
from typing import Final, NamedTuple

from alder.common_errors import over_limit
from alder.errors import AlderError, Reason
from alder_log.history import META_FORMAT, check_format

PRODUCERS_MAX: Final = 100_000
PAGES_MAX: Final = 32_768
"""The limit on the full pages of all producers (:mod:`alder_log.runs`), which take 1 KB each."""
RANDOM_NAME: Final = r"[0-9a-f]{12}4[0-9a-f]{3}[89ab][0-9a-f]{15}"
FILE_NAME: Final = r"file-[0-9a-f]{64}|ingest-.+-[0-9a-f]{16,}-[0-9]+"
"""The names that uploads and ``alder ingest`` derive from a file's content."""
_RANDOM_KEY: Final = re.compile(RANDOM_NAME.encode() + rb"(\xfe|\Z)")
IDLE_US_MAX: Final = 7 * 24 * 3_600 * 1_000_000
NAME_CHARACTERS_MAX: Final = 128
_HEADER: Final = struct.Struct(">BQqqI")
"""The header of a stored producer entry.

The time of the last append follows the format version, so sorting the encoded entries sorts them by
that time.
"""
_END: Final = struct.Struct(">Iq")
_BEFORE_USER: Final = b"\xfe"
"""Separates a producer's name from its user in a key. UTF-8 never contains this byte."""
_CONNECTOR: Final = b"\xfd"
"""Precedes the name of a connector in a key. UTF-8 never contains this byte either."""
_PAGE: Final = b"\xfc"
"""Follows a producer's key in the keys of its pages. It is not UTF-8 either."""
_TRUNCATION: Final = b"\xfb"
_TOPIC_ID_BYTES: Final = 16
CONNECTOR_FORMAT: Final = 2
"""The format version of a connector's entry: the header, one partition's end, then the state."""


class Producer(NamedTuple):
    """The progress of one producer in one topic.

    ``ends`` maps each partition to the offset after the producer's last record there. The other
    fields describe the producer's newest run of consecutive offsets. It has the sequence numbers
    ``[last_sequence, next_sequence)``. It was written to ``last_partition`` at the time
    ``used_us``. Only a connector and a page (:mod:`alder_log.runs`) have a ``state``.
    """

    used_us: int = 0
    next_sequence: int = 0
    last_sequence: int = 0
    last_partition: int = 0
    ends: Mapping[int, int] = MappingProxyType({})
    state: bytes | None = None

    def stored(self, sequence: int, records: int) -> int:
        """Returns how many records at the start of a batch are already in the log.

        ``records`` is the number of records in the batch, and ``sequence`` is the sequence number
        of its first record. Raises AlderError(CONFLICT) if earlier records of this producer are
        missing from the log.
        """
        if sequence > self.next_sequence:
            raise AlderError(
                Reason.CONFLICT,
                f"the log has {self.next_sequence} records of this producer, but the request "
                f"starts at number {sequence}; resume at {self.next_sequence}, or start at 0 "
                "under another producer name",
                next_sequence=str(self.next_sequence),
            )
        return min(self.next_sequence - sequence, records)

    def ends_since(self, sequence: int) -> Mapping[int, int]:
        """Returns the end offsets for the position token of a new or retried batch.

        The result maps partitions to offsets. Every record of the producer with a sequence number
        of at least ``sequence`` is before these offsets.
        """
        if sequence < self.last_sequence:
            return self.ends
        return {self.last_partition: self.ends[self.last_partition]}

    def advanced(self, records: int, partition: int, end: int, now_us: int) -> Producer:
        """Returns the producer's progress after it has appended one more batch.

        ``records`` is the number of records in the batch. The batch ends at the offset ``end`` of
        ``partition``.
        """
        ends = {**self.ends, partition: end}
        is_adjacent = partition == self.last_partition and self.ends.get(partition) == end - records
        first = self.last_sequence if is_adjacent else self.next_sequence
        return Producer(now_us, self.next_sequence + records, first, partition, ends)

    def encode(self) -> bytes:
        """Serializes the producer's entry for the store."""
        version = META_FORMAT if self.state is None else CONNECTOR_FORMAT
        header = _HEADER.pack(
            version, self.used_us, self.next_sequence, self.last_sequence, self.last_partition
        )
        return header + b"".join(starmap(_END.pack, self.ends.items())) + (self.state or b"")

    @classmethod
    def decode(cls, data: bytes) -> Producer:
        """Parses the output of :meth:`encode`.

        Raises AlderError(UNSUPPORTED) for an unknown format version.
        """
        state = None
        if data[0] == CONNECTOR_FORMAT:
            size = _HEADER.size + _END.size
            data, state = data[:size], data[size:]
        else:
            check_format(data)
        _, used_us, following, last, partition = _HEADER.unpack_from(data)
        ends = dict(_END.iter_unpack(data[_HEADER.size :]))
        return cls(used_us, following, last, partition, ends, state)


def producer_key(topic_id: bytes, name: str, user: str = "") -> bytes:
    """The store key of a user's producer in a topic; ``user`` is empty without authentication.

    Raises AlderError(LIMIT) if the name is too long.
    """
    if len(name) > NAME_CHARACTERS_MAX:
        raise over_limit(
            f"the producer name is too long; use at most {NAME_CHARACTERS_MAX} characters"
        )
    return topic_id + name.encode() + (_BEFORE_USER + user.encode() if user else b"")


def connector_key(topic_id: bytes, source: str) -> bytes:
    """The store key of a source's connector, which no user's producer can have."""
    return producer_key(topic_id + _CONNECTOR, source)


def page_key(key: bytes, number: int | None = None) -> bytes:
    """The store key of a producer's full page, or of its open page if there is no number."""
    return key + _PAGE + (b"" if number is None else b"%d" % number)


def truncation_key(topic_id: bytes) -> bytes:
    """The store key of the entry whose ``ends`` are the position of the topic's last TRUNCATE.

    The entry expires like a producer, and so outlives the producers that ended before it.
    """
    return topic_id + _TRUNCATION


def has_random_name(key: bytes) -> bool:
    """True for a producer that the client has named."""
    return bool(_RANDOM_KEY.match(key, _TOPIC_ID_BYTES))


class Producers:
    """An in-memory copy of the producer entries of all topics, least recently used first."""

    def __init__(self) -> None:
        self._entries: OrderedDict[bytes, bytes] = OrderedDict()
        self._pages: OrderedDict[bytes, bytes] = OrderedDict()
        self._by_topic: dict[bytes, dict[bytes, bytes]] = {}

    def load(self, entries: Mapping[bytes, bytes]) -> None:
        """Replaces the producer entries in memory with the entries from the store."""
        self._entries.clear()
        self._pages.clear()
        self._by_topic.clear()
        oldest_first = sorted(entries.items(), key=lambda entry: entry[1])
        self.update(dict(oldest_first))

    def __contains__(self, key: bytes) -> bool:
        return key in self._entries

    def get(self, key: bytes) -> Producer:
        """Looks up a producer's progress. An unknown producer counts as having sent no records."""
        entry = self._entries.get(key) or self._pages.get(key)
        return Producer() if entry is None else Producer.decode(entry)

    def of_topic(self, topic_id: bytes) -> Mapping[bytes, bytes]:
        """The entries and pages of one topic."""
        return self._by_topic.get(topic_id, {})

    def is_truncated_file(self, topic_id: bytes, name: str, progress: Producer) -> bool:
        """True if the producer has loaded a file, and TRUNCATE has deleted all of its rows."""
        deleted = self.get(truncation_key(topic_id)).ends
        return bool(progress.ends and re.fullmatch(FILE_NAME, name)) and all(
            end <= deleted.get(partition, 0) for partition, end in progress.ends.items()
        )

    def update(self, entries: Mapping[bytes, bytes | None]) -> None:
        """Updates producer entries in memory, after they were written to the store.

        A value of None removes the entry.
        """
        for key, entry in entries.items():
            known = self._pages if _PAGE in key[_TOPIC_ID_BYTES:] else self._entries
            known.pop(key, None)
            of_topic = self._by_topic.setdefault(key[:_TOPIC_ID_BYTES], {})
            of_topic.pop(key, None)
            if entry is not None:
                known[key] = of_topic[key] = entry
            elif not of_topic:
                del self._by_topic[key[:_TOPIC_ID_BYTES]]

    def expired(self, now_us: int) -> list[bytes]:
        """Returns the keys of the producers and pages to forget.

        A producer is forgotten if it was idle for too long. If there are more than
        ``PRODUCERS_MAX`` producers, the least recently used producers are also forgotten.
        Connectors are never forgotten.
        """
        found: list[bytes] = []
        for key in self._entries:
            if key.startswith(_CONNECTOR, _TOPIC_ID_BYTES):
                continue
            is_surplus = len(self._entries) - len(found) > PRODUCERS_MAX
            if not is_surplus and self.get(key).used_us >= now_us - IDLE_US_MAX:
                break
            found.append(key)
        return found + self._expired_pages(set(found))

    def _expired_pages(self, expired_producers: set[bytes]) -> list[bytes]:
        orphans, full = [], []
        for key in self._pages:
            owner, _, number = key.rpartition(_PAGE)
            if owner in expired_producers or owner not in self._entries:
                orphans.append(key)
            elif number:
                full.append(key)
        return orphans + full[:-PAGES_MAX]
