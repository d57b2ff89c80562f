"""Times the decoding of JSON files: ``decode_timer.py DECODER SCRATCH SIZES FILE...``.

This is a script, so that it can import Alder from any checkout. For each file, it prints the CPU
seconds per batch for each of the sizes, which are separated by commas.
"""

import json
import os
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from typing import Any, Final

import duckdb
import pyarrow as pa

RUNS: Final = 3
_BATCHES_MAX: Final = 200
_PEER_BATCHES_MAX: Final = 10


def _alder(batches: Sequence[list[bytes]], warm_up: list[bytes]) -> Callable[[], object]:
    with suppress(ImportError):  # Earlier versions have no compiled loops.
        import_module("tailer.decode.json.scanner").LIBRARY.load()
    decoder = import_module("tailer.decode").JsonDecoder()
    decoder.decode(pa.array(warm_up, pa.binary()), packs=True)
    arrays = [pa.array(batch, pa.binary()) for batch in batches]
    return lambda: [len(decoder.decode(one, packs=True).kept) for one in arrays]


def _peer(name: str, batches: Sequence[list[bytes]], scratch: Path) -> Callable[[], object]:
    files = [scratch / f"batch-{number}.jsonl" for number in range(len(batches))]
    for file, batch in zip(files, batches, strict=True):
        file.write_bytes(b"\n".join(batch))
    if name == "duckdb":
        engine: Any = duckdb.connect(config={"threads": 1})
        sql = "FROM read_json('{}', format='newline_delimited', sample_size=-1)"
        return lambda: [len(engine.sql(sql.format(file)).to_arrow_table()) for file in files]
    engine = import_module("chdb.session").Session()
    sql = "SELECT json FROM file('{}', 'JSONAsObject', 'json JSON') SETTINGS max_threads = 1"
    return lambda: [engine.query(sql.format(file), "Null") for file in files]


def _batch_s(name: str, documents: list[bytes], size: int, scratch: Path) -> float:
    count = min(len(documents) // size, _BATCHES_MAX if name == "alder" else _PEER_BATCHES_MAX)
    batches = [documents[size * number : size * (number + 1)] for number in range(count)]
    run = _alder(batches, documents) if name == "alder" else _peer(name, batches, scratch)
    taken_s = []
    for _ in range(RUNS):
        begun_s = time.process_time()
        run()
        taken_s.append(time.process_time() - begun_s)
    return sorted(taken_s)[RUNS // 2] / count


def main(name: str, scratch: str, sizes: str, *files: str) -> None:
    """Prints a line of JSON for each file."""
    os.sched_setaffinity(0, {min(os.sched_getaffinity(0))})
    for file in files:
        documents = Path(file).read_bytes().splitlines()
        times_s = [_batch_s(name, documents, int(size), Path(scratch)) for size in sizes.split(",")]
        print(json.dumps(times_s), flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
