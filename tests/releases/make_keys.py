"""Creates a sample in `keys/` with the servers and clients of earlier releases, from git history.

    python tests/releases/make_keys.py COMMIT [LATER_COMMIT]
    python tests/releases/make_keys.py typed COMMIT

A later commit takes the directory over for the second round, and uses `--storage`. With `typed`,
the sample has the tables of `typed_key_data.py` instead.
"""

import os
import subprocess
import sys
import tarfile
import tempfile
import time
from pathlib import Path

import typed_key_data
from key_data import COLLECTIONS, documents, partition

HERE = Path(__file__).resolve().parent
SETTINGS = "[leaf]\nseal_age_s = 0.0\nseal_rows_min = 1\nsync_interval_s = 0.1\n"
WITH_STORAGE = "disk_bytes = 1\narchive_tombstones = 1\narchive_wait_s = 0.0\n"
SETTLE_S = 5
"""Old releases have no common way to ask whether all is sealed, archived and uploaded."""


def append_round(root, round_number, has_storage, is_typed):
    """Runs in the source folder of an earlier release."""
    from alder import connect
    from alder.catalog.model import CollectionSettings

    (root / "config.toml").write_text(SETTINGS + WITH_STORAGE * has_storage)
    command = [sys.executable, "-c", "from alder.cli.main import main; main()", "serve"]
    command += ["--data", f"{root}/data", "--listen", "127.0.0.1:0", "--leaves", "2"]
    command += ["--config", f"{root}/config.toml"]
    command += ["--storage", f"{root}/store"] if has_storage else []
    server = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
    try:
        with connect(server.stdout.readline().split(" ready on ")[1].split()[0]) as connection:
            if is_typed and round_number == 0:
                typed_key_data.fill(connection)
            for name, given in () if is_typed else COLLECTIONS.items():
                if round_number == 0:
                    given = {
                        "log_partitions": 1,
                        **given,
                        "settings": CollectionSettings(**given.get("settings", {})),
                    }
                    connection.create_collection(name, shards=3, **given)
                texts = documents(name, round_number)
                token = connection.append(name, texts, partition(name, round_number))
                connection.execute(f"SELECT count(*) FROM {name}", min_positions=token).fetchall()
            time.sleep(SETTLE_S * (4 if has_storage else 1))
    finally:
        server.terminate()
        server.wait(120)


def make(words):
    is_typed = words[0] == "typed"
    commits = words[1:] if is_typed else words
    with tempfile.TemporaryDirectory() as scratch:
        for round_number, commit in enumerate((commits[0], commits[-1])):
            (source := Path(scratch, f"source-{round_number}")).mkdir()
            archive = subprocess.check_output(["git", "archive", commit], cwd=HERE.parents[1])
            subprocess.run(["tar", "x"], input=archive, cwd=source, check=True)
            arguments = f"Path({scratch!r}), {round_number}, {commit != commits[0]}, {is_typed}"
            subprocess.run(
                [sys.executable, "-c", f"from make_keys import *; append_round({arguments})"],
                cwd=source,
                env=os.environ | {"PYTHONPATH": f"{source}:{HERE}", "ALDER_PG_PORT": "off"},
                check=True,
            )
        with tarfile.open(HERE / "keys" / f"{'-'.join(words)}.tar.xz", "w:xz", preset=9) as sample:
            for folder in filter(Path.exists, (Path(scratch, "data"), Path(scratch, "store"))):
                sample.add(folder, folder.name, filter=_without_info_logs)


def _without_info_logs(entry):
    entry.uname = entry.gname = ""
    return None if Path(entry.name).name.startswith("LOG") else entry


if __name__ == "__main__":
    make(sys.argv[1:])
