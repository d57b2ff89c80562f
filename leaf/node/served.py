"""The interfaces through which queries read shards, in a leaf and in query processes."""

from collections.abc import Iterable, Mapping
from contextlib import AbstractContextManager
from typing import Protocol

from alder.errors import AlderError
from leaf.node.open_shards import ShardKey
from leaf.snapshot.partial_store import PartialStore
from leaf.snapshot.view import ShardView


class ServedShard(Protocol):
    """The read interface of :class:`leaf.shard.shard.Shard`."""

    @property
    def view(self) -> ShardView: ...
    @property
    def partial_store(self) -> PartialStore | None: ...
    @property
    def opening(self) -> int: ...
    @property
    def missing(self) -> str: ...
    @property
    def is_stuck(self) -> bool: ...


class ServedShards(Protocol):
    """The read interface of :class:`leaf.node.open_shards.Shards`."""

    def get(self, key: ShardKey) -> ServedShard | None: ...
    def of_collection(self, collection_id: int) -> list[int]: ...
    def refusal(self, keys: Iterable[ShardKey]) -> AlderError | None: ...
    def using(
        self, keys: list[ShardKey]
    ) -> AbstractContextManager[Mapping[ShardKey, ServedShard]]: ...
