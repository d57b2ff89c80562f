"""The log's topics follow the catalog's renames and drops, wherever those are interrupted."""

import itertools
import shutil
from types import SimpleNamespace

import pytest
from catalog_edits import drop, rename, swap, view
from controller_scenario import Clock, beat, create, use
from log_records import records_of
from log_scenario import append, message, refused

from alder.auth.model import Identity
from alder.catalog.file_blocks import ListedFile, list_of
from alder.common_errors import ignoring, unavailable
from alder.errors import Reason
from alder.v1 import catalog_pb2, leaf_pb2, log_pb2
from alder_common.rpc.caller import GUARDED_CALL, IDENTITY
from alder_log.guard import LogGuard, hold_copy
from controller.collections.private_leases import PRIVATE_LEASE_S


class EmptyLeaves:
    """Leaves whose shards have read nothing."""

    def leaf(self, node_id):
        return self

    async def positions(self, request, timeout_s):
        return leaf_pb2.PositionsResponse(shards=[leaf_pb2.ShardPositions()])


def run(path, scenario, clock=None):
    """Starts the controller and its log as a server does."""

    async def guarded(controller, log):
        await log.confirm()
        hold_copy(log, controller.snapshot)
        await controller.guard_log(LogGuard(log, lambda: controller.snapshot, EmptyLeaves()))
        await beat(controller, "leaf")
        await scenario(controller, log)

    use(path, guarded, clock)


async def filled(controller, log, name, value, **fields):
    created = await create(controller, name, log_partitions=1, **fields)
    await append(log, message(value, topic=created.collection.name))
    return created.collection.name


async def edit(controller, *edits):
    return await controller.edit_catalog(catalog_pb2.EditCatalogRequest(edits=edits))


async def values(log, name, topic_id=""):
    request = log_pb2.ReadRequest(topic=name, topic_id=topic_id, size_bytes_max=1 << 20)
    return " ".join(record.value.decode() for record in records_of(await log.read(request)))


async def contents(controller, log):
    """The records of each topic. The catalog must have exactly these topics."""
    in_log = {name: str(topic.spec.topic_id) for name, topic in log.topics.by_name.items()}
    collections = controller.snapshot.collections
    assert in_log == {name: collection.topic_id for name, collection in collections.items()}
    return {name.partition("private")[0]: await values(log, name) for name in in_log}


BEFORE = {"a": "A", "b": "B", "c": "C", "c#": "new"}
AFTER = {"a": "B", "b": "A", "c": "new"}


async def prepare(controller, log):
    """Creates :data:`BEFORE`, and returns the edits that lead to :data:`AFTER`."""
    for name in "abc":
        await filled(controller, log, name, name.upper())
    hidden = await filled(controller, log, "c", "new", is_private=True)
    return [*swap("a", "b"), drop("c"), rename(hidden, "c"), view("v", "c")]


class Outage:
    """Lets the first writes of the log's topics and of the catalog pass, and fails all others."""

    def __init__(self, controller, log, writes, is_written):
        self.left, self.has_begun, self.is_over = writes, False, False
        self._is_written = is_written
        store = controller._catalog._store
        for owner, name in ((log, "rename_topic"), (log, "delete_topic"), (store, "commit")):
            setattr(owner, name, self._failing(getattr(owner, name)))

    def _failing(self, write):
        async def call(*arguments):
            self.left -= 1
            if self.left >= 0 or self.is_over:
                return await write(*arguments)
            if self._is_written and not self.has_begun:
                await write(*arguments)
            self.has_begun = True
            raise unavailable("the disk has failed")

        return call


@pytest.mark.parametrize("is_written", [False, True])
@pytest.mark.parametrize("restarts", [False, True])
def test_a_failure_at_any_write_leaves_all_edits_or_none(tmp_path, restarts, is_written):
    seen = []
    for writes in itertools.count():
        attempt = SimpleNamespace(is_acknowledged=False, was_interrupted=False, appended=[])

        async def check(controller, log, attempt=attempt):
            await controller.reconcile()
            is_applied = "v" in controller.snapshot.definitions
            assert is_applied or not attempt.is_acknowledged
            expected = dict(AFTER if is_applied else BEFORE)
            for name in attempt.appended:
                expected[name] += " later"
            assert await contents(controller, log) == expected
            for name in "abc":
                await append(log, message("next", topic=name))
            seen.append(is_applied)

        async def interrupt(controller, log, writes=writes, attempt=attempt, check=check):
            edits = await prepare(controller, log)
            outage = Outage(controller, log, writes, is_written)
            with ignoring(Reason.UNAVAILABLE):
                attempt.is_acknowledged = bool(await edit(controller, *edits))
            attempt.was_interrupted = outage.has_begun
            visible = AFTER if "v" in controller.snapshot.definitions else BEFORE
            for name in "abc":
                assert await values(log, name) == visible[name]
                with ignoring(Reason.UNAVAILABLE):
                    await append(log, message("later", topic=name))
                    attempt.appended.append(name)
            if not restarts:
                outage.is_over = True
                await check(controller, log)

        run(tmp_path / str(writes), interrupt)
        if restarts:
            run(tmp_path / str(writes), check)
        if not attempt.was_interrupted:
            break
    assert len(seen) > 6
    assert seen == sorted(seen)
    assert set(seen) == {False, True}


@pytest.mark.parametrize("was_applied", [False, True])
def test_an_intent_is_applied_once(tmp_path, was_applied):
    intents = []

    async def commit(controller, log):
        async with log.editor.editing(await prepare(controller, log)) as checked:
            await refused(append(log, message("lost", topic="c")), Reason.UNAVAILABLE)
            intents.append(checked.intent)
            if was_applied:
                await checked.apply()

    async def redo(controller, log):
        for _ in range(2):
            assert await log.editor.redo(intents[0]) == controller.snapshot.revision
            assert await contents(controller, log) == AFTER
            assert len(controller.snapshot.definitions["v"].versions) == 1

    run(tmp_path, commit)
    run(tmp_path, redo)


def test_a_commit_that_is_given_up_changes_nothing(tmp_path):
    async def scenario(controller, log):
        async with log.editor.editing(await prepare(controller, log)):
            pass
        assert await contents(controller, log) == BEFORE
        assert await append(log, message("next", topic="c")) == {0: 2}

    run(tmp_path, scenario)


def test_queries_wait_for_the_records_of_the_publishing_commit(tmp_path):
    async def scenario(controller, log):
        hidden = await filled(controller, log, "t", "first", is_private=True)
        async with log.editor.editing([rename(hidden, "t")]) as checked:
            await append(log, message("second", topic=hidden))
            await checked.apply()
        assert controller.snapshot.collections["t"].initial_ends == (2,)

    run(tmp_path, scenario)


def test_a_private_collection_lasts_as_long_as_its_lease(tmp_path):
    clock = Clock()

    async def wait(controller, seconds):
        clock.now_s += seconds
        await controller.reconcile()

    async def first(controller, log):
        await filled(controller, log, "public", "P")
        kept, _, dropped = [
            await filled(controller, log, name, name, is_private=True)
            for name in ("kept", "forgotten", "dropped")
        ]
        await wait(controller, PRIVATE_LEASE_S - 1)
        request = catalog_pb2.KeepPrivateRequest(kept=[kept, "gone"], dropped=[dropped, "public"])
        await controller.keep_private(request)
        assert (await contents(controller, log)).keys() == {"public", "kept#", "forgotten#"}
        await wait(controller, 2)
        assert (await contents(controller, log)).keys() == {"public", "kept#"}
        # As after a crash between the creation of a topic and the catalog's commit.
        await log.create_topic(log_pb2.CreateTopicRequest(topic="x#private01", partitions=1))

    async def restarted(controller, log):
        await wait(controller, 10 * PRIVATE_LEASE_S)
        assert (await contents(controller, log)).keys() == {"public", "kept#"}
        await wait(controller, PRIVATE_LEASE_S)
        assert await contents(controller, log) == {"public": "P"}

    run(tmp_path, first, clock)
    run(tmp_path, restarted, clock)


def test_an_older_catalog_deletes_no_records(tmp_path):
    clock = Clock()

    async def first(controller, log):
        await filled(controller, log, "a", "A")
        hidden = await filled(controller, log, "p", "P", is_private=True)
        await controller.checkpoint(tmp_path / "older.db")
        await edit(controller, rename("a", "b"), rename(hidden, "q"))
        await filled(controller, log, "a", "newer")

    async def with_older(controller, log):
        for _ in range(2):
            clock.now_s += PRIVATE_LEASE_S
            await controller.reconcile()
        assert list(controller.snapshot.collections) == ["a"]
        (aside,) = log.topics.by_name.keys() - {"a", "q"}
        assert [await values(log, name) for name in ("a", "q", aside)] == ["A", "P", "newer"]
        assert (await create(controller, "q")).collection.first_name == "p"

    run(tmp_path, first, clock)
    shutil.copy(tmp_path / "older.db", tmp_path / "catalog.db")
    run(tmp_path, with_older, clock)


def test_a_node_follows_a_rename_by_the_id_but_a_user_does_not(tmp_path):
    async def scenario(controller, log):
        await prepare(controller, log)
        topic_id = controller.snapshot.collections["a"].topic_id
        await edit(controller, *swap("a", "b"))
        assert await values(log, "a", topic_id) == "A"
        IDENTITY.set(Identity("ann"))
        GUARDED_CALL.set(SimpleNamespace(path="/alder.v1.Log/Read"))
        await refused(values(log, "a", topic_id), Reason.IDENTITY_CHANGED)

    run(tmp_path, scenario)


def test_a_replacement_stays_in_the_colocation_group(tmp_path):
    async def scenario(controller, log):
        await create(controller, "a", key_path="id", shards=3)
        alone = await create(controller, "a", key_path="id", colocate_with="a", is_private=True)
        assert not alone.collection.group
        mate = (await create(controller, "b", key_path="id", colocate_with="a")).collection
        new = await create(controller, "a", key_path="id", colocate_with="a", is_private=True)
        assert (new.collection.group, new.collection.shards) == (mate.group, mate.shards)

    run(tmp_path, scenario)


def test_files_that_were_found_before_a_swap_do_not_reach_the_other_collection(tmp_path):
    async def scenario(controller, log):
        for name in "ab":
            await create(controller, name, source_urls=[f"file:///{name}/*.jsonl"])
        request = catalog_pb2.RegisterPartitionsRequest(
            collection="a",
            collection_id=controller.snapshot.collections["a"].collection_id,
            source="file1",
            files=list_of([ListedFile("/a/1.jsonl", "1:1")]),
        )
        await edit(controller, *swap("a", "b"))
        await refused(controller.register_partitions(request), Reason.CONFLICT)
        request.collection = "b"
        assert (await controller.register_partitions(request)).source.partitions

    run(tmp_path, scenario)
