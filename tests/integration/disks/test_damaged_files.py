"""Changes a byte or truncates a file, anywhere in the log, the catalog or a shard."""

import asyncio
import json
import os
import random
import shutil
from collections import Counter
from functools import partial
from pathlib import Path

from click.testing import CliRunner
from log_records import records_of
from log_scenario import read
from small_server import Server, User, patiently, running, text

from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2
from alder_server.commands.log import log

APPENDS = ((5, 70, 3, 70, 5), (70, 4, 6))
ROWS = sum(map(sum, APPENDS))
PLACES = ("log/*", "leaf-0/*/0/*", "log/*", "leaf-0/*/0/*", "catalog.sqlite*")


async def make(root: Path, keyed: bool) -> list[tuple[Path, bool, object]]:
    """Creates data directories as a clean stop and a crash leave them, with their catalogs."""
    user, stopped, crashed = User(keyed), root / "stopped", root / "crashed"
    for counts in APPENDS:
        async with running(stopped) as server:
            await user.create(server)
            for count in counts:
                await user.append(server, count)
                await patiently(partial(user.ask, server))
            await patiently(partial(copy_at_rest, server, stopped, crashed))
            collections = server.parts.controller.snapshot.collections
    return [(stopped, keyed, collections), (crashed, keyed, collections)]


async def copy_at_rest(server: Server, source: Path, target: Path) -> bool:
    def files() -> dict[Path, int]:
        return {one: one.stat().st_size for one in source.rglob("*")}

    (shard,) = server.parts.leaves["leaf-0"].open_shards().values()
    if shard.needs_maintenance or shard.view.tail_rows >= 60:
        return False
    shard.sync()
    shutil.rmtree(target, ignore_errors=True)
    try:
        before = files()
        shutil.copytree(source, target)
        return files() == before
    except OSError:
        return False


def damage(data: Path, place: str, chance: random.Random) -> str:
    files = [one for one in sorted(data.glob(place)) if one.stat().st_size]
    # Skip RocksDB's info logs, which are never read.
    file = chance.choice([one for one in files if not one.name.startswith("LOG")])
    content = bytearray(file.read_bytes())
    if chance.random() < 0.3:
        # An operator empties the catalog file to get a new catalog, so that is not damage.
        at = chance.randrange(file.name == "catalog.sqlite", len(content))
        os.truncate(file, at)
        return f"{file.relative_to(data)} cut at {at}"
    # Most bytes of SQLite's pages are unused and zero.
    used = [at for at, byte in enumerate(content) if byte or file.suffix != ".sqlite"]
    at = chance.choice(used)
    content[at] ^= chance.randrange(1, 256)
    file.write_bytes(content)
    return f"{file.relative_to(data)} changed at {at}"


async def records_in_log(server: Server) -> int:
    """Checks that every record in the log is correct, and returns their number."""
    offset = count = 0
    while offset < ROWS:
        try:
            records = records_of(await read(server.parts.log, offset))
        except AlderError as error:
            if "lost" not in error.metadata:
                raise
            offset = int(error.metadata["begin_offset"])
            continue
        assert records, f"the log ends at {offset} without a word"
        for record in records:
            assert json.loads(record.value)["s"] == text(offset)
            offset, count = offset + 1, count + 1
    return count


async def use(data: Path, keyed: bool, collections: object, repaired: bool = False) -> int:
    """Checks that results are complete and appends work. Returns the count of lost log records."""
    user = User(keyed, ROWS, ROWS)

    async def look_up() -> None:
        found, _ = await server.rows(f"SELECT k, _doc->>'n' FROM t WHERE s = '{text(ROWS - 20)}'")
        assert found == [((ROWS - 20) % 50, str(ROWS - 20))]

    async with running(data) as server:
        assert server.parts.controller.snapshot.collections == collections
        await patiently(partial(user.ask, server))
        await patiently(look_up)
        if repaired:
            request = catalog_pb2.NewGenerationRequest(collection="t")
            await server.parts.controller.new_generation(request)
        lost = ROWS - await records_in_log(server)
        await patiently(lambda: server.problems_are([]))
        await user.append(server, 3, producer="")
        await patiently(partial(user.ask, server))
    return lost


def outcome(data: Path, place: str, keyed: bool, collections: object) -> str:
    try:
        assert asyncio.run(use(data, keyed, collections)) == 0
        return "whole"
    except AlderError as error:
        refusal = error
    assert refusal.reason in (Reason.CORRUPT, Reason.UNSUPPORTED), refusal
    assert str(data / place.rstrip("/*")) in refusal.message
    if place.startswith("catalog"):
        assert "alder backup restore" in refusal.message
        return "named"
    assert f"alder log repair --data {data}" in refusal.message
    done = CliRunner().invoke(log, ["repair", "--data", str(data)], catch_exceptions=False)
    assert done.exit_code == 0, done.output
    lost = asyncio.run(use(data, keyed, collections, repaired=True))
    return "named, repaired with a loss" if lost else "named, repaired"


def test_no_result_is_wrong_and_damage_is_repaired_or_reported(tmp_path, request) -> None:
    chosen = request.config.getoption("--seed")
    runs = 2_000 if request.config.getoption("--long") else 30
    images = [one for k in (False, True) for one in asyncio.run(make(tmp_path / str(k), k))]
    outcomes, failures = Counter[str](), []
    for seed in range(runs) if chosen is None else [chosen]:
        chance, place = random.Random(seed), PLACES[seed % len(PLACES)]
        image, keyed, collections = chance.choice(images)
        data = shutil.copytree(image, tmp_path / f"data-{seed}")
        what = damage(data, place, chance)
        try:
            outcomes[f"{place}: {outcome(data, place, keyed, collections)}"] += 1
            shutil.rmtree(data)
        except Exception as error:  # noqa: BLE001 - all seeds are tried
            failures.append(seed)
            print(f"seed {seed}, {image.name}, {what}: {error!r}", flush=True)
    print(sorted(outcomes.items()))
    assert not failures
