"""One leaf starts from the checkpoint of another, without a store in between."""

import math
from contextlib import aclosing
from pathlib import Path
from unittest.mock import patch

from leaf_model import StillCatalog, ask, bound, push, rows_bytes, with_leaf

from alder.v1 import quarantine_pb2
from alder.v1.backup_pb2 import FileChunk, HoldCheckpointRequest, ReadChunkRequest
from alder_common.backup import checkpoints
from alder_common.backup.transfer import download
from leaf.service import Leaf

REQUEST = HoldCheckpointRequest(shards=[{"collection_id": 1, "shard": 0}])


def test_a_copy_has_the_rows_from_before_the_checkpoint(tmp_path: Path) -> None:
    async def copy(leaf: Leaf, catalog: StillCatalog) -> None:
        async def read(chunk: FileChunk) -> bytes:
            request = ReadChunkRequest(checkpoint_id=held.checkpoint_id, sha256=chunk.sha256)
            return (await leaf.checkpoints.read_chunk(request)).data

        await leaf.apply(push({0: rows_bytes({0: {"a": 1}, 1: {"a": 2}})}, 0, 2))
        async with aclosing(leaf.checkpoints.hold(REQUEST)) as responses:
            held = (await anext(responses)).checkpoint
            await leaf.apply(push({0: rows_bytes({2: {"a": 3}})}, 2, 3))
            part = (await anext(responses)).part
            assert [one.next_offset for one in part.positions.positions] == [2]
            await download([part], read, tmp_path / "copy", print)

    async def check(leaf: Leaf, catalog: StillCatalog) -> None:
        column = bound("c0", "a", "BIGINT", "int")
        table, _ = await ask(leaf, "SELECT c0 FROM rows ORDER BY c0", [column])
        assert table.column(0).to_pylist() == [1, 2]

    with_leaf(tmp_path / "original", copy)
    with_leaf(tmp_path / "copy", check)


def test_a_checkpoint_reports_a_recent_redrive(tmp_path: Path) -> None:
    async def body(leaf: Leaf, catalog: StillCatalog) -> None:
        async def since_redrive_s() -> float:
            async with aclosing(leaf.checkpoints.hold(REQUEST)) as responses:
                return (await anext(responses)).checkpoint.since_redrive_s

        assert await since_redrive_s() == math.inf
        await leaf.redrive(
            quarantine_pb2.LeafRedriveRequest(collection="c", collection_id=1, epoch=1)
        )
        assert 0 < await since_redrive_s() < math.inf

    with_leaf(tmp_path, body)


def test_a_restarted_leaf_hashes_no_data_file_again(tmp_path: Path) -> None:
    hashed: list[set[str]] = []

    async def take(leaf: Leaf, catalog: StillCatalog) -> None:
        if not hashed:
            await leaf.apply(push({0: rows_bytes({0: {"a": 1}})}, 0, 1))
        with patch.object(checkpoints, "_chunks_of", wraps=checkpoints._chunks_of) as hashing:
            async with aclosing(leaf.checkpoints.hold(REQUEST)) as responses:
                await anext(responses)
                names = {one.name for one in (await anext(responses)).part.files}
        assert checkpoints.HASHES_FILE not in names
        paths = (call.args[0] for call in hashing.call_args_list)
        hashed.append({one.name for one in paths if one.suffix in (".sst", ".blob")})
        assert hashed[0] & names

    with_leaf(tmp_path, take)
    with_leaf(tmp_path, take)
    assert not hashed[0] & hashed[1]
