"""A scrub that can't be deferred runs once: on the source during the copy, or on the receiver."""

import asyncio
import threading
from contextlib import aclosing, contextmanager
from unittest.mock import patch

from peer_leaves import Leaves, flip_a_byte, on, with_leaves
from waiting import until

from alder.v1.backup_pb2 import HoldCheckpointRequest
from leaf.shard.scrub import FORMATS, Scrub


@contextmanager
def receiver_scrubs():
    with patch.object(Scrub, "damages_everywhere", autospec=True) as scrubs:
        folders = []
        scrubs.side_effect = lambda one: folders.append(one._store.path.parent.name) or iter(())
        yield lambda: "staging" in folders


def held(leaves: Leaves, scrub: bool = True):
    shards = [{"collection_id": 1}]
    request = HoldCheckpointRequest(shards=shards, with_data=True, scrub=scrub)
    return aclosing(leaves.checkpoints("a").hold(request))


async def sound_in(leaves: Leaves, scrub: bool = True) -> str:
    async with held(leaves, scrub) as messages:
        return [one async for one in messages][-1].sound_in


@with_leaves()
async def test_only_an_intact_checkpoint_is_reported_as_intact(leaves: Leaves) -> None:
    assert await sound_in(leaves) == FORMATS
    assert await sound_in(leaves, scrub=False) == ""
    flip_a_byte(leaves.path("a"))
    assert await sound_in(leaves) == ""


@with_leaves()
async def test_a_copy_that_its_source_has_scrubbed_is_not_read_again(leaves: Leaves) -> None:
    with receiver_scrubs() as did:
        leaves.place("a", on("b"))
        await leaves.complete("b")
    assert not did()
    assert await leaves.has_all("b")


@with_leaves()
async def test_a_scrub_by_a_source_with_other_formats_is_not_trusted(leaves: Leaves) -> None:
    with receiver_scrubs() as did, patch("leaf.node.copying.source_scrub.FORMATS", "leaf 99"):
        leaves.place("a", on("b"))
        await leaves.complete("b")
    assert did()


@with_leaves()
async def test_a_busy_source_declines_and_a_scrub_ends_with_its_call(leaves: Leaves) -> None:
    begun = threading.Event()

    def endless(_, check) -> None:
        begun.set()
        while not threading.Event().wait(0.01):
            check()

    async with held(leaves) as messages:
        with patch("leaf.node.copying.source_scrub._is_intact", endless):
            await anext(messages)
            await anext(messages)
            await asyncio.to_thread(begun.wait)
        with receiver_scrubs() as did:
            leaves.place("a", on("b"))
            await leaves.complete("b")
        assert did()
    await until(lambda: not list(leaves.directory.glob("a/checkpoints/*")))
    assert await sound_in(leaves) == FORMATS
