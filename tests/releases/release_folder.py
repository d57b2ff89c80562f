"""The test folder of a release: a data directory, recorded query results, and all settings.

| File | Holds |
|---|---|
| `data.tar.xz` | a data directory of `alder serve` with two leaves |
| `answers.json` | documents to append, and queries with their results before and after that |
| `config.toml` | every setting that the release accepted |
| `token` | the access token of the user `ana`, if the release had users |
"""

import json
import re
import tarfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from pathlib import Path

from deployment import ManagedProcess
from jvm import free_port
from waiting import WAIT_S_MAX, eventually

from alder import connect
from alder.client import Connection, Token
from controller.changes import CatalogState
from upgrade.catalog import open_catalog

ROOT = Path(__file__).resolve().parents[2]
FOLDERS = Path(__file__).parent
DATA, ANSWERS, CONFIG = "data.tar.xz", "answers.json", "config.toml"
SHARED = "shared-catalog"
"""The same catalog, in the form in which several controllers keep it in S3 or etcd."""
NOTIFICATION = "notification.json"
TOKEN = "token"
SEALS_AT_ONCE = "leaf.seal_age_s = 0\nleaf.seal_rows_min = 1\nleaf.sync_interval_s = 0.1\n"
"""Settings that make a server seal its rows almost immediately."""
_FORMAT = re.compile(r'^([A-Z]+)_FORMAT: Final = b?"?(\d+)"?$', re.MULTILINE)


def formats_of_today() -> str:
    """The name of the folder for the current storage formats.

    It is built from the constants named ``*_FORMAT`` in the packages that store data.
    """
    sources = [
        path.read_text() for tier in ("alder_log", "controller", "leaf") for path in _modules(tier)
    ]
    found = sorted(_FORMAT.findall("\n".join(sources)))
    return "-".join(f"{name.lower()}{number}" for name, number in found)


def _modules(tier: str) -> Iterator[Path]:
    return (ROOT / tier).rglob("*.py")


@contextmanager
def serving(root: Path, config: Path, token: str | None = None) -> Iterator[Connection]:
    """A connection to a server over ``root/data``, which is drained at the end."""
    # CHECK INDEX of a thousand fields takes up to a minute even on an idle machine.
    patient, limit = root / "patient.toml", f"check_time_s_max = {WAIT_S_MAX}"
    settings = _without_removed_settings(config.read_text())
    patient.write_text(settings.replace("check_time_s_max = 60.0", limit))
    target = f"127.0.0.1:{free_port()}"
    arguments = ["serve", "--data", str(root / "data"), "--listen", target, "--leaves", "2"]
    arguments += ["--config", str(patient), *(["--auth", "required"] if token else [])]
    server = ManagedProcess("serve", arguments, root / "serve.log")
    try:
        server.start()
        with connect(target, token=token) as connection:
            yield connection
    finally:
        server.stop()


def _without_removed_settings(config: str) -> str:
    """Takes the step that the changelog asks of users."""
    steps = re.findall(r"\*\*Remove these settings\*\*.*", (ROOT / "CHANGELOG.md").read_text())
    names = "|".join(re.findall(r"`(\w+)`", " ".join(steps)))
    return re.sub(rf"^(?:{names}) = .*$", "", config, flags=re.MULTILINE)


def await_recovery(connection: Connection) -> None:
    """Waits until each collection with faults of earlier rules is rebuilt, or can't be."""

    def is_done() -> bool:
        baselines = [one.baseline for one in connection.collections() if one.baseline]
        return all(baseline.unrecoverable or not baseline.faults for baseline in baselines)

    eventually(is_done, "the rebuilds after the upgrade")


def unpack(folder: Path, root: Path) -> None:
    """Puts a copy of the release's data at ``root/data``."""
    with tarfile.open(folder / DATA) as archive:
        archive.extractall(root, filter="data")


def unpack_keys(sample: str, root: Path) -> None:
    """The same for a sample of `make_keys.py`."""
    with tarfile.open(FOLDERS / "keys" / f"{sample}.tar.xz") as archive:
        archive.extractall(root, filter="data")


def catalog_of(root: Path) -> CatalogState:
    with closing(open_catalog(root / "data" / "catalog.sqlite")) as store:
        return store.load()


def append(connection: Connection, appended: Iterable[Sequence[object]]) -> list[Token]:
    """Appends documents. Each entry has a collection, a log partition and its documents."""
    return [connection.append(name, docs, partition) for name, partition, docs in appended]


def answers(
    connection: Connection, questions: Iterable[str], tokens: Sequence[Token] = ()
) -> dict[str, object]:
    """The server's result for each query, in the form of ``answers.json``.

    Sums of floats depend on the order of addition, so their last digits are left out.
    """
    return {
        sql: _plain(connection.execute(sql, min_positions=tokens).fetchall()) for sql in questions
    }


def quarantines(connection: Connection) -> Mapping[str, object]:
    """The quarantined records, both pending and dropped, by collection."""
    return {
        one.name: [
            [str(record.position), record.value.decode(), dropped]
            for dropped in (False, True)
            for record in connection.quarantine(one.name, dropped=dropped)
        ]
        for one in connection.collections()
        if not one.topic  # The copy of a rebuild.
    }


def await_sealed(connection: Connection, segments_max: int | None = None) -> None:
    """Waits until all rows are sealed, and no shard has more than ``segments_max`` segments."""

    def sealed() -> bool:
        shards = [shard for leaf in connection.status().leaves for shard in leaf.shards]
        return all(
            not shard.tail_rows and (segments_max is None or shard.segments <= segments_max)
            for shard in shards
        )

    eventually(sealed, "the sealing of all rows")


def _plain(value: object) -> object:
    if isinstance(value, float):
        return float(f"{value:.9g}")
    if isinstance(value, list | tuple):
        return [_plain(one) for one in value]
    return value if isinstance(value, int | str | None) else str(value)


def read_answers(folder: Path) -> dict[str, object]:
    found: dict[str, object] = json.loads((folder / ANSWERS).read_text())
    return found


def check_indexes(connection: Connection) -> None:
    """Asserts that every index finds the same rows as a scan."""
    await_recovery(connection)
    for collection in (one for one in connection.collections() if not one.topic):
        rows = connection.execute(f"CHECK INDEX {collection.name}", timeout_s=WAIT_S_MAX).fetchall()
        assert rows, collection.name
        assert [row for row in rows if row[4] != "equal"] == [], (collection.name, rows)
