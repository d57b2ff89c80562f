"""Runs `alder serve` as a subprocess, loads data into it, and queries it through gRPC."""

import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import psutil

from alder.auth.node_secret import SECRET_FILE, read_secrets
from alder.catalog.field_types import quote
from alder.catalog.model import CollectionSettings
from alder.client import Connection, connect
from bench.figures import timed_s
from bench.harness.memory import Peak
from bench.harness.server import Server
from bench.peers.base import Rows, Terms, tree_bytes
from bench.queries import aggregations

AUTH: Final = "--auth=required"
CATCH_UP_S_MAX: Final = 1800
SETTLE_STEP_S: Final = 0.5
SETTLED_S: Final = 2.5
MERGED_S: Final = 15.0
"""Longer than the idle time after which a leaf merges its remaining segments."""
VISIBLE_STEP_S: Final = 0.05
IDLE_S: Final = 0.12
SEAL_ROWS: Final = 65_536
SEAL_ROWS_MIN: Final = 1024


@dataclass(frozen=True, slots=True)
class Load:
    """The time until a load was visible and until it was sealed, and its peak memory."""

    visible_s: float
    sealed_s: float
    rss_bytes_max: int
    pss_bytes_max: int


class Alder:
    """An Alder server under test. ``pid`` is the root of its process tree."""

    def __init__(
        self,
        folder: Path,
        checkout: Path | None = None,
        arguments: Sequence[str] = (),
    ) -> None:
        """Starts the server, from ``checkout`` if that is given and else from this checkout."""
        self.data = folder / "alder"
        folder.mkdir(parents=True, exist_ok=True)
        self._server = Server(self.data, arguments, checkout)
        self.target = self._server.target
        self.pid = self._server.start()
        self.token = self._new_token() if AUTH in arguments else ""
        self.plain = self.connection(memoised=False)
        self.memoising = self.connection(memoised=True)

    def connection(self, *, memoised: bool) -> Connection:
        """Opens a new connection, with the cache of partials on or off."""
        made = connect(self.target, timeout_s=CATCH_UP_S_MAX, token=self.token)
        if not memoised:
            made.execute("SET memoise_partials = false")
        return made

    def _new_token(self) -> str:
        """Creates a user's access token. Unlike the node secret, it incurs privilege checks."""
        with connect(self.target, token=read_secrets(self.data / SECRET_FILE)[0]) as node:
            return node.access.create_token("bench", roles=["admin"]).secret

    def restart(self) -> float:
        """Restarts all server processes, which empties their caches. Returns startup seconds."""
        self._server.stop()
        taken_s, self.pid = timed_s(self._server.start)
        return taken_s

    def processor_s(self) -> float:
        """The CPU seconds used by all server processes, including those that have exited."""
        return processor_s(self.pid)

    def await_idle(self) -> None:
        """Waits until the server uses less than a third of a core."""
        while True:
            before_s = self.processor_s()
            time.sleep(IDLE_S)
            if self.processor_s() - before_s < IDLE_S / 3:
                return

    def load_file(
        self, path: Path, rows: int, collection: str, cluster_by: tuple[str, ...] = ()
    ) -> Load:
        """Loads a file as a source, bypassing the log. ``cluster_by`` sorts the segments."""
        settings = CollectionSettings(cluster_by_paths=cluster_by)
        with Peak(self.pid) as peak:
            begun = time.perf_counter()
            self.plain.create_collection(
                collection, source_urls=[f"file://{path}"], settings=settings
            )
            await_rows(self.plain, collection, rows)
            visible_s = time.perf_counter() - begun
            sealed_s = visible_s + await_settled(self.plain, collection, SEAL_ROWS)
        return Load(visible_s, sealed_s, peak.rss_bytes, peak.pss_bytes)

    def load_log(self, path: Path, rows: int, collection: str) -> Load:
        """Appends the file to the log, as `alder ingest` does."""
        with Peak(self.pid) as peak:
            begun = time.perf_counter()
            self.plain.create_collection(collection)
            with path.open("rb") as lines:
                token = self.plain.append(collection, lines, timeout_s=CATCH_UP_S_MAX)
            sql = f"SELECT count(*) FROM {quote(collection)}"
            counted = self.plain.execute(sql, min_positions=token).fetchall()
            if counted != [(rows,)]:
                raise RuntimeError(f"{counted} of {rows} events are visible")
            visible_s = time.perf_counter() - begun
            sealed_s = visible_s + await_settled(self.plain, collection, SEAL_ROWS)
        return Load(visible_s, sealed_s, peak.rss_bytes, peak.pss_bytes)

    def run_query(self, query: str) -> Rows:
        """Runs a JSONBench query with the cache of partials off."""
        return aggregations.plain(self.plain.execute(aggregations.DUCKDB[query]).fetchall())

    def run_memoised(self, query: str) -> Rows:
        """Runs a JSONBench query with the cache of partials on."""
        return aggregations.plain(self.memoising.execute(aggregations.DUCKDB[query]).fetchall())

    def count(self, collection: str, terms: Terms) -> int:
        """Counts the documents that match the terms."""
        sql = f"SELECT count(*) FROM {collection} WHERE {condition(terms)}"
        return self.plain.execute(sql, [value for _, value in terms]).fetchall()[0][0]

    def newest(self, collection: str, terms: Terms, limit: int) -> list[int]:
        """``time_us`` of the newest matching documents, which are fetched whole."""
        sql = f"SELECT time_us, _doc FROM {collection} WHERE {condition(terms)}"
        sql += f" ORDER BY time_us DESC LIMIT {limit}"
        rows = self.plain.execute(sql, [value for _, value in terms]).fetchall()
        return [row[0] for row in rows]

    def server_ms(self, collection: str, terms: Terms) -> float:
        """Runs a count and returns the server-side milliseconds reported in its trailer."""
        sql = f"SELECT count(*) FROM {collection} WHERE {condition(terms)}"
        cursor = self.plain.execute(sql, [value for _, value in terms])
        cursor.fetchall()
        trailer = cursor.trailer
        if trailer is None:
            raise RuntimeError("the query result has no trailer")
        return (trailer.plan_s + trailer.scatter_s + trailer.finish_s) * 1e3

    def leaf_bytes(self, collection: str) -> int:
        """The disk usage of a collection on the leaves, excluding the log."""
        return sum(tree_bytes(shards) for shards in self.data.glob(f"leaf-*/*-{collection}"))

    def files(self) -> list[Path]:
        """Lists all files in the server's data directory."""
        return [path for path in self.data.rglob("*") if path.is_file()]

    def stop(self) -> None:
        """Closes the connections and stops the server."""
        self.plain.close()
        self.memoising.close()
        self._server.stop()


def processor_s(pid: int) -> float:
    """The CPU seconds of a process and its descendants, including those that have exited."""
    root, total = psutil.Process(pid), 0.0
    for process in (root, *root.children(recursive=True)):
        with suppress(psutil.NoSuchProcess):
            spent = process.cpu_times()
            total += spent.user + spent.system + spent.children_user + spent.children_system
    return total


def await_rows(
    connection: Connection, collection: str, rows: int, step_s: float = VISIBLE_STEP_S
) -> None:
    """Waits until the collection has exactly ``rows`` visible rows, asking every ``step_s``."""
    deadline = time.monotonic() + CATCH_UP_S_MAX
    sql = f"SELECT count(*) FROM {quote(collection)}"
    while time.monotonic() < deadline:
        if connection.execute(sql).fetchall() == [(rows,)]:
            return
        time.sleep(step_s)
    raise RuntimeError(f"{collection} did not reach {rows} rows in {CATCH_UP_S_MAX} s")


def await_settled(
    connection: Connection, collection: str, tail_rows_max: int, settled_s: float = SETTLED_S
) -> float:
    """Waits until each live tail is below ``tail_rows_max`` and the shards stop changing.

    Returns the seconds until the last observed change.
    """
    begun = time.perf_counter()
    seen: list[object] = []
    changed_s = 0.0
    while time.perf_counter() - begun < CATCH_UP_S_MAX:
        shards = connection.status().shards(collection)
        state = [(shard.segments, shard.tail_rows, shard.disk_bytes) for shard in shards]
        if seen[-1:] != [state]:
            seen = []
            changed_s = time.perf_counter() - begun
        seen.append(state)
        stable = len(seen) > settled_s / SETTLE_STEP_S
        if stable and all(tail < tail_rows_max for _, tail, _ in state):
            return changed_s
        time.sleep(SETTLE_STEP_S)
    raise RuntimeError(f"{collection} did not finish sealing and merging: {seen[-1]}")


def condition(terms: Terms) -> str:
    """Formats the terms as a SQL condition with one parameter per term."""
    return " AND ".join(f"{'.'.join(map(quote, path.split('.')))} = ?" for path, _ in terms)


def ids(collection: str, connection: Connection, rows: Sequence[int]) -> list[str]:
    """Returns the ``_id`` of each row number, in a collection loaded from a single file."""
    sql = f"SELECT _source, _partition FROM {quote(collection)} LIMIT 1"
    [(source, partition)] = connection.execute(sql).fetchall()
    return [f"{source}/{partition}/{row}" for row in rows]
