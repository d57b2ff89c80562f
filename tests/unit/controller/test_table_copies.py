"""The catalog changes with which a new copy of a table replaces the serving one."""

from dataclasses import replace

import pytest

from alder.catalog.model import Node, Snapshot
from alder.catalog.sources import SkippedRange
from alder.catalog.table_copy import TableColumn, TableCopy
from alder.errors import AlderError
from alder.v1 import catalog_pb2, log_pb2
from controller.changes import CatalogState
from controller.collections import connectors, rebuild, sources, table_copies
from controller.collections.creation import all_created
from controller.settings import ControllerSettings

URL = "postgres://app@db/shop?table=t&mirror=m"
LEAF = Node("leaf", catalog_pb2.NODE_ROLE_LEAF, "")


def created(*urls):
    state, topics = CatalogState(Snapshot(nodes={"leaf": LEAF})), []
    for name, url in zip("tu", urls, strict=False):
        request = catalog_pb2.CreateCollectionRequest(name=name, source_urls=[url])
        connectors.complete_request(request)
        topics.append((request, log_pb2.CreateTopicResponse(topic_id=name, partitions=1)))
    return state.applied(all_created(state, topics, ControllerSettings()))


def declared(state, table, swap_id=0):
    request = catalog_pb2.DeclareTableRequest(
        topic_id="t", source="postgres1", table=table.to_proto(), swap_id=swap_id
    )
    return state.applied(table_copies.declared(state, state.snapshot.collections["t"], request))


def test_a_copy_serves_only_once_the_connector_names_it():
    first, second = TableCopy(0, 5, (TableColumn("a"),)), TableCopy(9, 12, (TableColumn("b"),))
    state = declared(declared(created(URL), first), TableCopy(7))
    interrupted = state.snapshot.collections["t#next"].collection_id
    state = declared(declared(state, second, interrupted), second, interrupted)
    serving, built = state.snapshot.collections["t"], state.snapshot.collections["t#next"]
    assert first.declares_same(serving.table)
    assert serving.table.is_outdated
    assert built.source("log").partitions[0].skipped == (SkippedRange(0, 9),)
    with pytest.raises(AlderError, match="being copied again"):
        rebuild.begun(state, serving)
    [swapped] = declared(state, second, built.collection_id).snapshot.collections.values()
    assert (swapped.name, replace(swapped.table, version=0)) == ("t", second)
    assert swapped.table.version > serving.table.version


def test_a_change_of_the_sources_removes_the_unfinished_copy():
    state = declared(created(URL), TableCopy(7))
    request = catalog_pb2.ChangeSourcesRequest(remove_sources=["postgres1"])
    changes = sources.changed(state, state.snapshot.collections["t"], request, ControllerSettings())
    [left] = (state := state.applied(changes)).snapshot.collections.values()
    assert not left.table.is_outdated
    with pytest.raises(AlderError, match="was removed"):
        declared(state, TableCopy(7))


def test_a_rebuild_gets_new_columns_but_no_new_copy():
    state = created(URL)
    state = state.applied(rebuild.begun(state, state.snapshot.collections["t"]))
    state = declared(state, table := TableCopy(0, 5, (TableColumn("a"),)))
    assert [table.declares_same(c.table) for c in state.snapshot.collections.values()] == [True] * 2
    with pytest.raises(AlderError, match="is being rebuilt"):
        declared(state, TableCopy(7))


def test_a_mirror_has_one_database():
    with pytest.raises(AlderError, match="may differ only"):
        created(URL, URL.replace("shop", "other"))
