"""The contents of the state topic, which holds the metadata of a log in Kafka. Does no I/O.

The state topic contains everything that a newly elected controller needs to resume writing. It is
compacted, so it keeps the newest value of each key.
"""

import struct
import threading
from bisect import bisect_left, bisect_right, insort
from collections.abc import Callable, Generator, Iterable, Mapping
from typing import Final

from alder.common_errors import unsupported
from alder_log.block import partition_prefix
from alder_log.commits import keys
from alder_log.history import Bounds, History
from alder_log.place import Recovered, StoredTopic
from alder_log.topics import TopicSpec

STATE_FORMAT: Final = 1
"""The format version of the entries in the state topic, and of the Kafka keys of blocks."""
FORMAT: Final = b"format"
TIMESTAMP: Final = b"timestamp"
TOPIC: Final = b"topic/"
BEGIN: Final = b"begin/"
END: Final = b"end/"
EXPIRED: Final = b"expired/"
"""Only a log that was trimmed before it was moved to Kafka has such entries."""
HISTORY: Final = b"history/"
PRODUCER: Final = b"producer/"
INT64: Final = struct.Struct(">q")
Changes = dict[bytes, bytes | None]
"""Changes to the entries of the state topic, by key. A value of None removes the entry."""


class State:
    """An in-memory copy of the log's state topic: the newest value of each key."""

    def __init__(self) -> None:
        self._entries: dict[bytes, bytes] = {}
        self._commit_keys: list[bytes] = []
        """The keys of the entries of commits, ascending. Reader threads search it too."""
        self._commit_lock = threading.Lock()

    def update(self, changes: Mapping[bytes, bytes | None]) -> None:
        """Applies changes that were read from the state topic or committed to it."""
        for key, value in changes.items():
            if key.startswith(keys.PREFIX):
                self._update_commit(key, value)
            elif value is None:
                self._entries.pop(key, None)
            else:
                self._entries[key] = value

    def commit_entries(self, begin: bytes, end: bytes) -> Generator[tuple[bytes, bytes]]:
        """Yields the entries of commits with keys in ``[begin, end)``."""
        while True:
            with self._commit_lock:
                at = bisect_left(self._commit_keys, begin)
                if at == len(self._commit_keys) or (key := self._commit_keys[at]) >= end:
                    return
                value = self._entries[key]
            yield key, value
            begin = key + b"\0"

    def last_commit_entry(self, until: bytes) -> tuple[bytes, bytes] | None:
        """The entry of a commit with the largest key up to ``until``."""
        with self._commit_lock:
            at = bisect_right(self._commit_keys, until)
            return (key := self._commit_keys[at - 1], self._entries[key]) if at else None

    def surplus_commits(self, added: Iterable[bytes]) -> Changes:
        """The changes that remove old commits from the lists to which these keys are added."""
        surplus: Changes = {}
        for prefix in {key[:-8] for key in added if key.startswith((keys.ALL, keys.SHARED))}:
            begin = bisect_left(self._commit_keys, prefix)
            end = bisect_left(self._commit_keys, keys.timed_key(prefix, keys.NEVER_US))
            surplus |= dict.fromkeys(self._commit_keys[begin : max(begin, end - keys.IN_KAFKA_MAX)])
        return surplus

    def _update_commit(self, key: bytes, value: bytes | None) -> None:
        with self._commit_lock:
            if self._entries.pop(key, None) is not None:
                del self._commit_keys[bisect_left(self._commit_keys, key)]
            if value is not None:
                insort(self._commit_keys, key)
                self._entries[key] = value

    def number(self, key: bytes) -> int:
        """Returns the integer that is stored under ``key``; 0 if the key does not exist."""
        return int.from_bytes(self._entries.get(key, b""), signed=True)

    def topics(self) -> list[TopicSpec]:
        """All registered topics, including any whose creation in Kafka did not finish."""
        return list(map(TopicSpec.from_json, self._under(TOPIC).values()))

    def without(self, topic: TopicSpec) -> Changes:
        """Returns the changes that remove one log topic's entries from the state topic."""
        kinds = TOPIC, BEGIN, END, EXPIRED, HISTORY, PRODUCER, keys.ALL, keys.SHARED
        prefixes = tuple(kind + topic.key for kind in kinds)
        return {key: None for key in self._entries if key.startswith(prefixes)}

    def recovered(self, exists: Callable[[TopicSpec], bool]) -> Recovered:
        """Builds the log's startup state, skipping topics that don't exist in Kafka.

        Raises AlderError(UNSUPPORTED, CORRUPT).
        """
        if self._entries and self.number(FORMAT) != STATE_FORMAT:
            raise unsupported(
                f"the state topic of the log is not in format {STATE_FORMAT}, the format that "
                "this version reads; run the version that wrote it, or use another prefix in the "
                "setting log"
            )
        topics = [self._stored(topic) for topic in self.topics() if exists(topic)]
        producers, intent = self._under(PRODUCER), self._entries.get(keys.INTENT)
        return Recovered(topics, producers, self.number(TIMESTAMP), is_copy=False, intent=intent)

    def _stored(self, topic: TopicSpec) -> StoredTopic:
        keys = [partition_prefix(topic.key, number) for number in range(topic.partitions)]
        histories = [self._entries.get(HISTORY + key) for key in keys]
        expired = [self.number(EXPIRED + key) for key in keys]
        return StoredTopic(
            topic,
            [Bounds(self.number(BEGIN + key), self.number(END + key)) for key in keys],
            [History() if one is None else History.decode(one) for one in histories],
            expired if any(expired) else (),
        )

    def _under(self, prefix: bytes) -> dict[bytes, bytes]:
        entries = self._entries.items()
        return {key.removeprefix(prefix): one for key, one in entries if key.startswith(prefix)}
