"""What a collection's definition and its earlier files say about how to read the next file.

A file may not show by itself whether ``02/03/2026`` is in February or in March. The catalog stores
what each file did show as a set of *decisions*, which only grows, so their order does not matter.
If files disagree, the set has both decisions, and then settles nothing.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final

from alder.catalog import paths
from alder.catalog.model import Collection
from alder.v1 import catalog_pb2

DAY: Final = "dates=day-first"
MONTH: Final = "dates=month-first"
POINT: Final = "decimal=point"
COMMA: Final = "decimal=comma"
HEADER: Final = "header=yes"
FILE_WIDE: Final = (DAY, MONTH, POINT, COMMA, HEADER)
"""The decisions that apply to all columns. Each is written like the option that makes it."""
TIME_KEYS: Final = "keys=time"
"""The collection may have stored the ISO times of CSV files as keys in another notation."""
DECISIONS_MAX: Final = 4_000
DECISION_CHARACTERS_MAX: Final = 300


@dataclass(slots=True)
class Conventions:
    """The conventions of one collection.

    - ``keys``: the top-level fields that are its key or its shard key.
    - ``names``: all top-level fields that its definition names, in their letter case.
    - ``decisions``: such as ``dates=day-first``, ``decimal=comma``, ``text=zip`` or ``integer=id``.
    - ``unsaved``: the decisions that the catalog does not have yet.
    """

    keys: tuple[str, ...] = ()
    names: tuple[str, ...] = ()
    decisions: set[str] = field(default_factory=set)
    unsaved: set[str] = field(default_factory=set)

    @classmethod
    def of(cls, collection: Collection) -> "Conventions":
        """The conventions that the catalog has for a collection."""
        keys = _top_level([collection.key_path, collection.shard_by_path])
        settings = collection.settings
        others = _top_level([collection.time_path, settings.version_path, collection.deletion_flag])
        return cls(keys, keys + others, set(collection.file_decisions))

    @classmethod
    def from_proto(cls, message: catalog_pb2.Conventions) -> "Conventions":
        """Converts a protobuf message to conventions."""
        return cls(tuple(message.keys), tuple(message.names), set(message.decisions))

    def to_proto(self) -> catalog_pb2.Conventions:
        """The conventions as a protobuf message."""
        decisions = sorted(self.decisions)
        return catalog_pb2.Conventions(keys=self.keys, names=self.names, decisions=decisions)

    def is_key(self, column: str) -> bool:
        """True if a file's column is the key or the shard key, in any letter case."""
        return column.lower() in map(str.lower, self.keys)

    def for_keys(self) -> "Conventions":
        """Only those that no file can change."""
        return Conventions(self.keys, decisions=self.decisions & {TIME_KEYS})

    def add(self, decisions: Iterable[str]) -> None:
        """Adds what a file has shown."""
        new = {one for one in decisions if one not in self.decisions}
        self.decisions |= new
        self.unsaved |= new

    def take_unsaved(self, collection: str) -> catalog_pb2.AddConventionsRequest | None:
        """The request that stores the new decisions; None if there are none."""
        decisions, self.unsaved = sorted(self.unsaved), set()
        request = catalog_pb2.AddConventionsRequest(collection=collection, decisions=decisions)
        return request if decisions else None


def _top_level(field_paths: Iterable[str]) -> tuple[str, ...]:
    keys = (paths.split(path) for path in field_paths if path)
    return tuple(path[0] for path in keys if len(path) == 1)
