"""The controller changes the settings of a collection and removes its sources."""

from pathlib import Path

import pytest
from controller_scenario import beat, create, use

from alder.catalog.model import Collection, next_name
from alder.catalog.positions import PositionVector
from alder.catalog.sources import SkippedRange
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2
from alder_log.history import Bounds

HOUR_US = 3_600_000_000


async def begin(controller, **fields):
    request = catalog_pb2.RebuildRequest(name="x", step=catalog_pb2.REBUILD_STEP_BEGIN, **fields)
    return Collection.from_proto((await controller.rebuild(request, 5.0)).collection)


async def rebuilt(controller, **fields):
    number = (await begin(controller, **fields)).collection_id
    step = catalog_pb2.REBUILD_STEP_FINISH
    await controller.rebuild(catalog_pb2.RebuildRequest(name="x", step=step, collection_id=number))
    return controller.snapshot.collections["x"]


async def change(controller, **fields):
    request = catalog_pb2.ChangeSourcesRequest(collection="x", **fields)
    return [one.name for one in (await controller.change_sources(request)).collection.sources]


async def register_topic(controller, source):
    request = catalog_pb2.RegisterPartitionsRequest(
        collection="x", source=source, topic_id="id", found=[{"begin_offset": 2}]
    )
    await controller.register_partitions(request)


async def refused(call, reason, said):
    with pytest.raises(AlderError, match=said) as failure:
        await call
    assert failure.value.reason is reason


class ExpiringTopics:
    """Topics that have removed their records before offset 9."""

    async def begins(self, collection, timeout_s):
        return PositionVector({(one.name, 0): 9 for one in collection.sources if one.is_topic})

    async def missing(self, collection, timeout_s):
        topics = (one for one in collection.sources if one.is_topic)
        return ", ".join(one.name for one in topics if not one.partitions[0].skipped)


def test_a_rebuild_changes_only_the_named_settings(tmp_path: Path) -> None:
    async def scenario(controller, _):
        await beat(controller, "leaf")
        indexes = [{"path": "a", "kind": "text"}, {"path": "b", "kind": "none"}]
        await create(controller, "x", settings={"history_us": HOUR_US, "indexes": indexes})
        changes = {"retain_us": 2 * HOUR_US, "indexes": [{"path": "a", "kind": "ngram"}]}
        built = await begin(controller, **changes)
        assert controller.snapshot.collections["x"].settings.retain_us == 0
        await refused(begin(controller, retain_us=HOUR_US), Reason.CONFLICT, "--abort")
        now = await rebuilt(controller, **changes)
        assert now.collection_id == built.collection_id
        assert (now.settings.retain_us, now.settings.history_us) == (2 * HOUR_US, HOUR_US)
        assert list(map(str, now.settings.indexes)) == ["b=none", "a=ngram"]
        now = await rebuilt(controller, history_us=0)
        assert (now.settings.retain_us, now.settings.history_us) == (2 * HOUR_US, 0)

    use(tmp_path, scenario)


def test_invalid_changes_begin_no_rebuild(tmp_path: Path) -> None:
    async def scenario(controller, _):
        await beat(controller, "leaf")
        await create(controller, "x")
        for fields, said in [
            ({"retain_us": -1}, "retention period"),
            ({"history_us": 1}, "history period"),
            ({"indexes": [{"path": "a", "kind": "btree"}]}, "no index kind"),
            ({"remove_sources": ["log"]}, "pause log"),
            ({"remove_sources": ["file1"]}, "no source 'file1'"),
        ]:
            await refused(begin(controller, **fields), Reason.INVALID_ARGUMENT, said)
        assert next_name("x") not in controller.snapshot.collections

    use(tmp_path, scenario)


def test_the_name_of_a_removed_source_is_not_reused_even_after_a_restart(tmp_path: Path) -> None:
    async def scenario(controller, _):
        await beat(controller, "leaf")
        await create(controller, "x", source_urls=["file:///a", "file:///b"])
        assert await change(controller, remove_sources=["file1"]) == ["log", "file2"]
        for _ in range(2):
            assert await change(controller, remove_sources=["file2"]) == ["log"]

    async def restarted(controller, _):
        assert await change(controller, add_urls=["file:///a"]) == ["log", "file3"]

    use(tmp_path, scenario)
    use(tmp_path, restarted)


def test_a_source_with_partitions_is_removed_only_by_a_rebuild(tmp_path: Path) -> None:
    async def scenario(controller, _):
        await beat(controller, "leaf")
        await create(controller, "x", source_urls=["kafka://a:1/t*"])
        listed = {"source": "kafka1", "topics": ["t1", "t2"]}
        await change(controller, listed=listed)
        await register_topic(controller, "kafka1_t1")
        await refused(change(controller, remove_sources=["kafka1"]), Reason.CONFLICT, "rebuild")
        await change(controller, sources=["kafka1_t1"], paused=True)
        await begin(controller, remove_sources=["kafka1_t1"])
        await refused(begin(controller, remove_sources=["kafka1"]), Reason.CONFLICT, "--abort")
        await rebuilt(controller, remove_sources=["kafka1_t1"])
        names = await change(controller, listed=listed)
        assert names == ["log", "kafka1", "kafka1_t2", "kafka1_t1_"]
        now = await rebuilt(controller, remove_sources=["kafka1"])
        assert [one.name for one in now.sources] == ["log"]

    use(tmp_path, scenario)


def test_removed_records_are_left_out_only_on_request(tmp_path: Path) -> None:
    async def scenario(controller, log):
        await beat(controller, "leaf")
        urls = ["kafka://a:1/t", "kafka://a:1/u"]
        await create(controller, "x", source_urls=urls, log_partitions=1)
        for source in ("kafka1", "kafka2"):
            await register_topic(controller, source)
        controller.ask_about_sources(ExpiringTopics())
        removal = begin(controller, remove_sources=["kafka1"])
        await refused(removal, Reason.OUT_OF_RANGE, "rows: kafka2. .* --from-earliest")
        log.topics.get("x").partition(0).move(Bounds(7, 9))
        now = await rebuilt(controller, remove_sources=["kafka1"], from_earliest=True)
        skipped = {one.name: one.partitions[0].skipped for one in now.sources}
        assert skipped == {"log": (SkippedRange(0, 7),), "kafka2": (SkippedRange(2, 9),)}

    use(tmp_path, scenario)
