"""Plans the collections for the tables of a database, which share one slot. Does no I/O."""

import re
import secrets
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Final

from alder.catalog.model import Snapshot
from alder.catalog.postgres_url import TableUrl
from alder.v1 import catalog_pb2

_NAME_CHARACTERS_MAX: Final = 63


def planned(
    snapshot: Snapshot,
    request: catalog_pb2.MirrorRequest,
    tables: Iterable[catalog_pb2.MirroredTable],
) -> tuple[list[catalog_pb2.MirroredTable], list[catalog_pb2.CreateCollectionRequest]]:
    """Names a collection for each table, and returns the requests that create the new ones.

    They join the slot of an earlier request for the same database, if there was one.
    """
    database = TableUrl.parse_database(request.tables.url)
    followed = list(followed_tables(snapshot, database))
    known = {url.table: (name, url) for name, _, url in followed}
    by_collection = {name: (name, url) for name, _, url in followed}
    mirror = followed[0][2].mirror if followed else secrets.token_hex(16)
    taken = {name.lower() for name in (*snapshot.collections, *snapshot.definitions)}
    found, creations = list(tables), []
    for table in found:
        name = _collection_name(request.prefix, table.path)
        # A tailer has set the collection of a table that is followed under an earlier name.
        follower, table.collection = (
            known.get(table.name) or by_collection.get(table.collection),
            "",
        )
        if follower:
            table.collection, url = follower
            if kept := set(table.excluded) - set(url.excluded):
                table.problem = f"{table.collection} has {min(kept)}; drop it first to exclude that"
        elif name.lower() in taken:
            table.problem = table.problem or f"the name {name} is taken; choose a --prefix"
        elif not table.problem:
            taken.add(name.lower())
            table.collection, table.is_new = name, True
            url = replace(database, table=table.name, mirror=mirror, excluded=(*table.excluded,))
            creation = catalog_pb2.CreateCollectionRequest(
                name=name, shards=request.shards, replicas=request.replicas
            )
            creation.source_urls.append(url.extending(request.tables.url))
            creation.settings.history_us = request.history_us
            creations.append(creation)
    return found, creations


def followed_tables(snapshot: Snapshot, database: TableUrl) -> Iterator[tuple[str, str, TableUrl]]:
    """Yields the collection, the source and the URL of each mirrored table of a database."""
    for collection in snapshot.collections.values():
        for source in collection.sources:
            is_serving = source.kind.is_database and not collection.topic
            if (
                is_serving
                and (url := TableUrl.parse(source.url)).mirror
                and url.shares_slot_with(database)
            ):
                yield collection.name, source.name, url


def _collection_name(prefix: str, path: Sequence[str]) -> str:
    words = path[1:] if path[0] == "public" else path
    name = prefix + re.sub(r"\W", "_", "_".join(words), flags=re.ASCII)
    return ("_" * name[0].isdigit() + name)[:_NAME_CHARACTERS_MAX]
