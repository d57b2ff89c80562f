"""The controller's pure parts: numbering, leases, changes, names."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace

import pytest

from alder.catalog.baseline import Baseline, KeyForm
from alder.catalog.model import Collection, Node, Shard, Snapshot
from alder.catalog.sources import Source, SourcePartition
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2
from alder_common.catalog.slots import SLOTS
from controller.changes import CatalogState, PutCollection, PutNode, RemoveCollection
from controller.collections.partitions import registered_topic
from controller.collections.rebuild import begun, finished
from controller.collections.requests import check_create, sources, unknown_collection
from controller.liveness import Liveness
from controller.settings import ControllerSettings

TOPIC = Source("kafka1", "kafka://a:9092/t")


def partitions(*begins: int) -> list[SourcePartition]:
    return [SourcePartition(number, begin_offset=begin) for number, begin in enumerate(begins)]


def test_a_topic_is_registered_completely_and_only_grows() -> None:
    first = registered_topic(TOPIC, "id", partitions(7, 0), 10)
    assert (first.topic_id, list(first.partitions)) == ("id", partitions(7, 0))
    assert registered_topic(first, "id", partitions(9, 9), 10) is first
    assert registered_topic(first, "id", partitions(9), 10) is first, "topics do not shrink"
    grown = registered_topic(first, "id", partitions(9, 9, 9), 10)
    assert list(grown.partitions) == partitions(7, 0, 0), "a later one is read from its beginning"


def test_a_partition_stays_the_sole_one_until_a_rebuild() -> None:
    assert not registered_topic(TOPIC, "id", partitions(0, 0), 10).is_sole(0)
    first = registered_topic(TOPIC, "id", partitions(0), 10)
    grown = Source.from_proto(registered_topic(first, "id", partitions(0, 0), 10).to_proto())
    assert (first.is_sole(0), grown.is_sole(0), grown.is_sole(1)) == (True, True, False)
    log = Source("log", "log", "t", (SourcePartition(0),))
    serving = Collection("x", 1, sources=(log, grown), shards=(Shard(0, 0, SLOTS, "a"),))
    state = CatalogState(Snapshot(collections={"x": serving}), 2)
    state = state.applied([PutNode(Node("a", catalog_pb2.NODE_ROLE_LEAF, ""))])
    state = state.applied(begun(state, serving))
    assert not begun(state, serving)
    rebuilt = state.applied(finished(state, serving, 2)).snapshot.collections["x"]
    assert [source.is_sole(0) for source in rebuilt.sources] == [True, False]


def test_another_topic_of_the_name_is_refused() -> None:
    known = registered_topic(TOPIC, "id", partitions(0), 10)
    with pytest.raises(AlderError, match="deleted and created again") as caught:
        registered_topic(known, "other", partitions(0), 10)
    assert caught.value.reason is Reason.IDENTITY_CHANGED


@pytest.mark.parametrize("numbers", [[], [1], [0, 2]])
def test_partitions_of_a_topic_have_no_gap(numbers: list[int]) -> None:
    with pytest.raises(AlderError, match="not numbered from 0 without gaps"):
        registered_topic(TOPIC, "id", map(SourcePartition, numbers), 10)
    with pytest.raises(AlderError, match="at most 2 partitions"):
        registered_topic(TOPIC, "id", partitions(0, 0, 0), 2)


@pytest.mark.parametrize(
    ("change", "at_s", "left"),
    [
        (None, 12.9, {"a", "b"}),
        (None, 13.0, {"b"}),
        (None, 14.0, set()),
        (lambda leases: leases.end("b"), 11.0, {"a"}),
        (lambda leases: leases.extend_all(5.0), 17.9, {"a", "b"}),
    ],
)
def test_leases_run_out_unless_renewed(change, at_s, left) -> None:
    leases = Liveness(3.0, iter([10.0, 11.0, at_s]).__next__)
    leases.renew(["a", "b"])
    leases.renew(["b"])
    if change:
        change(leases)
    asyncio.run(leases.expire(SimpleNamespace(state=CatalogState(Snapshot()))))
    assert set(filter(leases.holds, "ab")) == left


def test_a_change_is_the_next_revision_and_leaves_the_old_state_alone() -> None:
    node = Node("n", catalog_pb2.NODE_ROLE_LEAF, "h:1")
    before = CatalogState(Snapshot(4, {"x": Collection("x", 1)}, {}), 2)
    after = before.applied(
        [RemoveCollection("x"), PutCollection(Collection("y", 2)), PutNode(node)]
    )
    assert after.snapshot.revision == 5
    assert after.next_collection_id == 3
    assert list(after.snapshot.collections) == ["y"]
    assert after.snapshot.nodes == {"n": node}
    assert list(before.snapshot.collections) == ["x"]
    assert after.applied([RemoveCollection("y")]).next_collection_id == 3
    dead = after.with_liveness(lambda node_id: False)
    assert not dead.snapshot.nodes["n"].live
    assert after.snapshot.nodes["n"].live


def test_sources_are_the_log_and_numbered_files() -> None:
    made = sources(["file:///a", "file:///b"], "id", 2)
    assert made == (
        Source("log", "log", "id", (SourcePartition(0), SourcePartition(1)), first_partitions=2),
        Source("file1", "file:///a"),
        Source("file2", "file:///b"),
    )


def test_an_unknown_name_suggests_the_nearest() -> None:
    assert "did you mean flights?" in unknown_collection("fligths", ["planes", "flights"]).message
    assert "did you mean" not in unknown_collection("zzz", ["planes"]).message


def clustered(*cluster_by: str) -> catalog_pb2.CollectionSettings:
    return catalog_pb2.CollectionSettings(cluster_by_paths=cluster_by)


def indexed(*settings: tuple[str, str]) -> catalog_pb2.CollectionSettings:
    return catalog_pb2.CollectionSettings(
        indexes=[catalog_pb2.IndexSetting(path=path, kind=kind) for path, kind in settings]
    )


def of_keys(
    version_path: str = "", deleted_path: str = "", merge: bool = False, envelope: str = ""
) -> catalog_pb2.CollectionSettings:
    return catalog_pb2.CollectionSettings(
        version_path=version_path, deleted_path=deleted_path, merge=merge, envelope=envelope
    )


def kept(retain_us: int = 0, history_us: int = 0) -> catalog_pb2.CollectionSettings:
    return catalog_pb2.CollectionSettings(retain_us=retain_us, history_us=history_us)


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"name": ""}, Reason.INVALID_ARGUMENT),
        ({"name": "1a"}, Reason.INVALID_ARGUMENT),
        ({"name": "a-b"}, Reason.INVALID_ARGUMENT),
        ({"name": "a" * 64}, Reason.INVALID_ARGUMENT),
        ({"name": "ä"}, Reason.INVALID_ARGUMENT),
        ({"shards": -1}, Reason.INVALID_ARGUMENT),
        ({"shards": 4097}, Reason.INVALID_ARGUMENT),
        ({"log_partitions": -1}, Reason.INVALID_ARGUMENT),
        ({"key_path": "a\\x"}, Reason.INVALID_ARGUMENT),
        ({"key_path": "a.b", "shard_by_path": "a"}, Reason.INVALID_ARGUMENT),
        ({"time_path": "x" * 5_000}, Reason.LIMIT),
        ({"settings": clustered("a\\x")}, Reason.INVALID_ARGUMENT),
        ({"settings": clustered("a", "a")}, Reason.INVALID_ARGUMENT),
        ({"settings": clustered("")}, Reason.INVALID_ARGUMENT),
        ({"settings": clustered("_id")}, Reason.INVALID_ARGUMENT),
        ({"settings": clustered("_doc")}, Reason.INVALID_ARGUMENT),
        ({"settings": clustered(*"abcdefghi")}, Reason.LIMIT),
        ({"settings": indexed(("a", "bitmap"))}, Reason.INVALID_ARGUMENT),
        ({"settings": indexed(("a", ""))}, Reason.INVALID_ARGUMENT),
        ({"settings": indexed(("_time", "sorted"))}, Reason.INVALID_ARGUMENT),
        ({"settings": indexed(("a\\x", "none"))}, Reason.INVALID_ARGUMENT),
        ({"settings": indexed(("a", "none"), ("a", "terms"))}, Reason.INVALID_ARGUMENT),
        ({"settings": indexed(("a" * 5_000, "none"))}, Reason.LIMIT),
        ({"settings": indexed(*((f"p{n}", "none") for n in range(1_001)))}, Reason.LIMIT),
        ({"settings": kept(retain_us=59_999_999)}, Reason.INVALID_ARGUMENT),
        ({"settings": kept(retain_us=-60_000_000)}, Reason.INVALID_ARGUMENT),
        ({"settings": kept(history_us=1)}, Reason.INVALID_ARGUMENT),
        ({"settings": kept(history_us=1 << 62)}, Reason.INVALID_ARGUMENT),
        ({"settings": of_keys(version_path="v")}, Reason.INVALID_ARGUMENT),
        ({"settings": of_keys(deleted_path="d")}, Reason.INVALID_ARGUMENT),
        ({"settings": of_keys(merge=True)}, Reason.INVALID_ARGUMENT),
        ({"settings": of_keys(envelope="debezium")}, Reason.INVALID_ARGUMENT),
        ({"key_path": "k", "settings": of_keys(envelope="soap")}, Reason.INVALID_ARGUMENT),
        ({"key_path": "k", "settings": of_keys(version_path="a\\x")}, Reason.INVALID_ARGUMENT),
        (
            {"key_path": "k", "settings": of_keys(envelope="debezium", merge=True)},
            Reason.INVALID_ARGUMENT,
        ),
        (
            {"key_path": "k", "log_partitions": 2, "settings": of_keys(merge=True)},
            Reason.INVALID_ARGUMENT,
        ),
        ({"source_urls": ["http://x/y"]}, Reason.INVALID_ARGUMENT),
        ({"source_urls": ["file://relative/x"]}, Reason.INVALID_ARGUMENT),
        ({"source_urls": ["file:///"]}, Reason.INVALID_ARGUMENT),
        ({"source_urls": ["file:///a", "file:///a"]}, Reason.INVALID_ARGUMENT),
        ({"source_urls": ["file:///" + "a" * 5_000]}, Reason.LIMIT),
        ({"source_urls": [f"file:///{n}" for n in range(65)]}, Reason.LIMIT),
    ],
)
def test_invalid_create_requests_are_rejected(fields: dict[str, object], reason: Reason) -> None:
    request = catalog_pb2.CreateCollectionRequest(**{"name": "ok", **fields})
    with pytest.raises(AlderError) as caught:
        check_create(request, ControllerSettings())
    assert caught.value.reason is reason


def test_a_valid_create_request_is_accepted() -> None:
    request = catalog_pb2.CreateCollectionRequest(
        name="_A9",
        shards=4096,
        key_path="a.b\\.c",
        source_urls=["file:///a/*.jsonl"],
        settings=clustered("kind", "_time", "\\_id"),
    )
    check_create(request, ControllerSettings())


def test_a_rebuild_keeps_the_boundaries_of_split_shards() -> None:
    shards = Shard(2, 0, 100, "a"), Shard(3, 100, 512, "a"), Shard(1, 512, SLOTS, "a")
    serving = Collection("x", 1, shards=shards, next_shard=4)
    state = CatalogState(Snapshot(collections={"x": serving}), 2)
    state = state.applied([PutNode(Node("b", catalog_pb2.NODE_ROLE_LEAF, ""))])
    state = state.applied(begun(state, serving))
    rebuilt = state.applied(finished(state, serving, 2)).snapshot.collections["x"]
    assert rebuilt.shards == tuple(replace(one, leaf="b") for one in shards)
    assert rebuilt.unused_shard == 4


def test_a_collection_keeps_its_hash_and_baseline_until_it_is_rebuilt() -> None:
    shards = (Shard(0, 0, SLOTS, "a"),)
    serving = Collection("x", 1, shards=shards, key_form=KeyForm.TEXT, baseline=Baseline(7))
    state = CatalogState(Snapshot(collections={"x": serving}), 2)
    state = state.applied([PutNode(Node("a", catalog_pb2.NODE_ROLE_LEAF, ""))])
    state = state.applied(begun(state, serving))
    assert state.snapshot.collections["x"] == serving
    state = state.applied(finished(state, serving, 2))
    rebuilt = state.snapshot.collections["x"]
    assert (rebuilt.key_form, rebuilt.baseline) == (KeyForm.NORMAL, None)
