"""A session's changes of the catalog, and the catalog as they make it look. Does no I/O."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from alder.catalog.definitions import Definition
from alder.catalog.model import Collection, Snapshot
from alder.v1.catalog_pb2 import CatalogEdit, EditCatalogResponse


@dataclass(frozen=True, slots=True)
class TemporaryTable:
    """A private collection that only its session has a name for."""

    hidden_name: str
    ends_with_transaction: bool = False


@dataclass(frozen=True, slots=True, eq=False)
class PendingCatalog:
    """The uncommitted edits with their outcome, and the temporary tables by name."""

    temporary: Mapping[str, TemporaryTable] = field(default_factory=dict)
    edits: tuple[CatalogEdit, ...] = ()
    collections: tuple[Collection, ...] = ()
    """What the edits create, rename or change."""
    definitions: tuple[Definition, ...] = ()
    removed: frozenset[str] = frozenset()
    """The names that the edits free."""
    _newest: list[tuple[Snapshot, Snapshot]] = field(default_factory=list, init=False)
    """The last argument and result of :meth:`apply_to`. Caches compare collections by identity."""

    def __bool__(self) -> bool:
        return bool(self.temporary or self.edits)

    def with_edits(
        self, edits: tuple[CatalogEdit, ...], preview: EditCatalogResponse
    ) -> PendingCatalog:
        """The state with another list of edits, and the controller's preview of them."""
        return PendingCatalog(
            self.temporary,
            edits,
            tuple(map(Collection.from_proto, preview.collections)),
            tuple(map(Definition.from_proto, preview.definitions)),
            frozenset([*preview.removed_collections, *preview.removed_definitions]),
        )

    def after_commit(self) -> PendingCatalog:
        """What the session keeps once the edits are in the catalog."""
        tables = self.temporary.items()
        return PendingCatalog({name: one for name, one in tables if not one.ends_with_transaction})

    def apply_to(self, snapshot: Snapshot) -> Snapshot:
        """The catalog as the session sees it.

        Shard maps come from ``snapshot``, because they may have changed since the preview.
        """
        if self._newest and self._newest[0][0] is snapshot:
            return self._newest[0][1]
        collections = {k: v for k, v in snapshot.collections.items() if k not in self.removed}
        definitions = {k: v for k, v in snapshot.definitions.items() if k not in self.removed}
        definitions |= {definition.name: definition for definition in self.definitions}
        by_id = {known.collection_id: known for known in snapshot.collections.values()}
        for edited in self.collections:
            if current := by_id.get(edited.collection_id):
                current = replace(current, settings=edited.settings)
                collections[edited.name] = _named(current, edited.name)
            else:
                collections.pop(edited.name, None)
        for name, table in self.temporary.items():
            # Without its collection the name stays hidden, or a write would go to another table.
            collections.pop(name, None)
            definitions.pop(name, None)
            if private := collections.get(table.hidden_name):
                collections[name] = _named(private, name)
        seen = replace(snapshot, collections=collections, definitions=definitions)
        self._newest[:] = [(snapshot, seen)]
        return seen


def _named(collection: Collection, name: str) -> Collection:
    if collection.name == name:
        return collection
    return replace(collection, name=name, topic=collection.log_topic)
