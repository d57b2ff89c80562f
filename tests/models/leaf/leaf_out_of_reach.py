"""Checks that a leaf keeps all rows if a used-up resource keeps it from opening its replica.

It runs in its own process, because resource limits apply to a whole process.
"""

import asyncio
import os
import resource
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

from leaf_model import NODE, StillCatalog, ask, collection_of, push, rows_bytes, snapshot_of
from waiting import until

from alder.errors import AlderError, Reason
from leaf.service import Leaf
from leaf.settings import LeafSettings

ROWS = 500
SETTINGS = LeafSettings(
    seal_rows=100, sync_interval_s=0.02, retry_s=0.02, follow_wait_s=0.02, disk_free_bytes_min=0
)
ATTEMPTS = 3


@contextmanager
def full_disk(directory: Path) -> Iterator[str]:
    """Leaves no byte free on the disk of a directory."""
    filling = directory.parent / "filling"
    with filling.open("wb", buffering=0) as file, suppress(OSError):
        while True:
            file.write(b"x" * 4096)
    try:
        yield "free space on its disk"
    finally:
        filling.unlink()


@contextmanager
def few_files(directory: Path) -> Iterator[str]:
    """Leaves too few open files for a store."""
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (256, limits[1]))
    taken: list[int] = []
    with suppress(OSError):
        while True:
            taken.append(os.open(os.devnull, os.O_RDONLY))
    for _ in range(3):
        os.close(taken.pop())
    try:
        yield "raise the limit of open files"
    finally:
        for number in taken:
            os.close(number)
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)


async def started(directory: Path) -> Leaf:
    leaf = Leaf(
        NODE, directory, StillCatalog(snapshot_of(collection_of())), SETTINGS, ThreadPoolExecutor(1)
    )
    await leaf.start()
    return leaf


async def count(leaf: Leaf) -> int:
    table, _ = await ask(leaf, "SELECT count(*) n FROM rows")
    found: int = table.to_pylist()[0]["n"]
    return found


async def refusal(leaf: Leaf) -> AlderError:
    try:
        counted = await count(leaf)
    except AlderError as error:
        return error
    raise AssertionError(f"it counted {counted} rows")


def contents(directory: Path) -> dict[str, bytes]:
    """The contents of all files, except one that the RocksDB binding rewrites on every attempt."""
    files = [path for path in directory.rglob("*") if path.is_file()]
    return {str(path): path.read_bytes() for path in files if path.suffix != ".json"}


async def main(kind: str, directory: Path) -> None:
    leaf = await started(directory)
    await leaf.apply(push({0: rows_bytes({n: {"a": n} for n in range(ROWS)})}, 0, ROWS))
    assert await count(leaf) == ROWS
    await leaf.close()
    before = contents(directory)
    with {"disk": full_disk, "files": few_files}[kind](directory) as advice:
        leaf = await started(directory)
        for _ in range(ATTEMPTS):
            error = await refusal(leaf)
            assert error.reason is Reason.UNAVAILABLE, error
            assert advice in error.message, error

            async def tried_again(last: AlderError = error) -> bool:
                return await refusal(leaf) is not last

            await until(tried_again)
        async with leaf._shards._changing:
            assert contents(directory) == before

    async def answers() -> bool:
        try:
            assert await count(leaf) == ROWS
        except AlderError as error:
            if error.reason is not Reason.UNAVAILABLE:
                raise
            return False
        return True

    await until(answers)
    await leaf.close()


if __name__ == "__main__":
    place = Path(sys.argv[2])
    if sys.argv[1] == "disk":
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=32m", "tmpfs", str(place)], check=True)
    (place / "leaf").mkdir()
    asyncio.run(main(sys.argv[1], place / "leaf"))
