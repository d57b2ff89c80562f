"""After a crash during a replacement, the log keeps the topic that the catalog has."""

import pytest
from log_scenario import append, create, message, read_all, refused, use

from alder.catalog.model import Collection, Snapshot
from alder.catalog.sources import Source
from alder.errors import Reason
from alder.v1 import log_pb2
from alder_log.guard import hold_copy
from alder_log.replacements import Replacements


def catalog_with(topic_id):
    source = Source("log", "log", topic_id=topic_id)
    return Snapshot(collections={"t": Collection("t", 1, sources=(source,))})


@pytest.mark.parametrize("last_step", ["filled", "committed", "old deleted"])
def test_a_restart_finishes_or_discards_a_replacement(tmp_path, last_step):
    catalogs = []

    async def before(log):
        catalogs.append(catalog_with(await create(log)))
        await append(log, message("old"))
        replacements, request = Replacements(log, lambda: catalogs[-1]), message("new")
        request.topic_id = await replacements.stage("t", 1, 600)
        await refused(append(log, request), Reason.IDENTITY_CHANGED)
        request.statement.reservation, request.statement.last = 1, True
        await replacements.settle_all()
        await append(log, request)
        if last_step != "filled":
            catalogs.append(catalog_with(request.topic_id))
        if last_step == "old deleted":
            await log.delete_topic(log_pb2.DeleteTopicRequest(topic="t"))

    async def after(log):
        await log.confirm()
        hold_copy(log, catalogs[-1])
        if last_step != "filled":
            await refused(append(log, message("lost")), Reason.UNAVAILABLE)
        await Replacements(log, lambda: catalogs[-1]).settle_all()
        await append(log, message("next"))

    async def later(log):
        first = b"old" if last_step == "filled" else b"new"
        assert [one.value for one in await read_all(log)] == [first, b"next"]
        assert list(log.topics.by_name) == ["t"]

    for scenario in before, after, later:
        use(tmp_path, scenario)


def test_only_the_newest_staged_topic_can_be_committed(tmp_path):
    async def scenario(log):
        catalogs = [catalog_with(await create(log))]
        replacements = Replacements(log, lambda: catalogs[-1])

        async def commit(topic_id):
            async with replacements.committing("t", topic_id):
                catalogs.append(catalog_with(topic_id))
                await refused(append(log, message("lost")), Reason.UNAVAILABLE)

        first, second = [await replacements.stage("t", 1, 0) for _ in range(2)]
        await refused(commit(first), Reason.CONFLICT)
        await commit(second)
        assert await append(log, message("next")) == {0: 1}

    use(tmp_path, scenario)
