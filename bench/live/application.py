"""An application's traffic: many clients that write one event, or read one user's events.

PostgreSQL gets the same traffic right after each phase. The targets that refer to an earlier
version need ``--beside``.
"""

import shlex
import shutil
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final, NamedTuple

import psutil

from bench import figures
from bench.generators import activity
from bench.harness import callers
from bench.harness.alder import Alder, processor_s
from bench.harness.callers import TABLE, Caller, Role
from bench.harness.memory import tree_rss_bytes
from bench.harness.server import free_port
from bench.harness.versions import OTHER, OURS, checkouts
from bench.live.steady_producer import producer_beside_dashboards
from bench.peers.base import MissingError
from bench.peers.postgres import Postgres
from bench.report import Row, Verdict, at_least, at_most
from bench.world import World

WRITERS: Final = 8
READERS: Final = 4
THREADS: Final = 64
_PEER: Final = Postgres.name
_PEER_NOTE: Final = (
    f"{_PEER}: every write is an INSERT of jsonb with a GIN index, and a synchronous commit; the "
    f"lines with one client process repeat its figures for {WRITERS} writers alone"
)
_NO_SOCKET: Final = {"ALDER_LOG_SOCKET": "off"}


class _Phase(NamedTuple):
    """A mix of clients.

    ``limits`` are the target and the goal for PostgreSQL's write rate divided by Alder's.
    ``options`` replace fields of each writer's :class:`Caller`.
    """

    name: str
    role: Role = Role.APPEND
    writers: int = WRITERS
    readers: int = 0
    limits: tuple[float, ...] = ()
    options: Mapping[str, Any] = {}


_PHASES: Final = (
    _Phase(f"{READERS} readers alone", writers=0, readers=READERS),
    _Phase(f"{WRITERS} gRPC writers alone", limits=(4, 1.5)),
    _Phase(f"{WRITERS} gRPC writers and {READERS} readers", readers=READERS, limits=(6, 2)),
    _Phase(f"{WRITERS} HTTP writers", Role.POST, limits=(5, 2)),
    _Phase(f"{WRITERS} INSERT writers", Role.INSERT, limits=(10, 3)),
    _Phase(f"{WRITERS} gRPC writers without the local socket", options={"environment": _NO_SOCKET}),
    _Phase(f"{THREADS} threads on one connection", writers=1, options={"threads": THREADS}),
    _Phase("one buffered writer", Role.BUFFERED, writers=1),
)


class _Measured(NamedTuple):
    """One system's figures in one phase. Rates are calls per second."""

    writes: float
    reads: float
    write_p50_ms: float
    cpu_ms: float


@dataclass(slots=True)
class _System:
    """A loaded server. ``events`` counts the events that it has acknowledged."""

    server: Alder | Postgres
    addresses: Mapping[Role, str]
    events: int

    def clients(self, phase: _Phase) -> list[Caller]:
        """The phase's writers, and then its readers."""
        is_peer = isinstance(self.server, Postgres)
        write, read = (Role.PEER_INSERT, Role.PEER_READ) if is_peer else (phase.role, Role.READ)
        writer = replace(Caller(write, self.addresses[write]), **phase.options)
        return [writer] * phase.writers + [Caller(read, self.addresses[read])] * phase.readers

    def count(self) -> int:
        """Counts the stored events, once all are visible."""
        sql = f"SELECT count(*) FROM {TABLE}"
        if isinstance(self.server, Postgres):
            with self.server.connect_by_tcp() as peer:
                return int(peer.execute(sql).fetchone()[0])
        connection = self.server.plain
        [(count,)] = connection.execute(sql, min_positions=connection.log_end(TABLE)).fetchall()
        return int(count)


def application(world: World) -> Row:
    """Small writes on every route, a steady producer beside dashboards, and idle memory."""
    events = world.options.application_events
    row = Row("application", f"single-event writes and reads of a user, on {events:,} events")
    _idle_memory(world, row)
    path = activity.write(world.files / f"activity-{events}.jsonl", events)
    with ExitStack() as stack:
        systems = {
            name: stack.enter_context(_loaded_alder(world, checkout, path))
            for name, checkout in checkouts(world).items()
        }
        if peer := stack.enter_context(_loaded_peer(world, path)):
            systems[_PEER] = peer
        _run_phases(world, row, systems)
    producer_beside_dashboards(world, row)
    row.notes += [
        "each client is a process with its own connection; a read gets a user's newest 20 events",
        f"{_PEER} did not run: {world.missing[_PEER]}" if _PEER in world.missing else _PEER_NOTE,
    ]
    return row


def _run_phases(world: World, row: Row, systems: Mapping[str, _System]) -> None:
    peer_alone: dict[str, _Measured] = {}
    for phase in _PHASES:
        world.say(phase.name)
        # Only the target for readers beside writers refers to the other version.
        takes_part = {OURS: True, _PEER: phase.writers != 1, OTHER: phase.writers and phase.readers}
        measured = {}
        for name, system in systems.items():
            if takes_part[name]:
                for one in systems.values():
                    if isinstance(one.server, Alder):
                        one.server.await_idle()
                measured[name] = _measure(row, name, system, phase, world.options.application_s)
        ours = measured.pop(OURS)
        if phase.writers and not phase.readers and not peer_alone:
            peer_alone = measured
        _compare(row, phase, ours, peer_alone if phase.writers == 1 else measured)


def _measure(row: Row, name: str, system: _System, phase: _Phase, seconds: float) -> _Measured:
    """Runs a phase on one system, and checks that it has exactly the acknowledged events."""
    with callers.started(system.clients(phase)) as running:
        before_s = processor_s(system.server.pid)
        running.begin(seconds)
        outcomes = running.outcomes()
        if isinstance(system.server, Alder):
            system.count()  # Indexing is part of the cost, even if it lags behind.
        cpu_s = processor_s(system.server.pid) - before_s
    writers, readers = outcomes[: phase.writers], outcomes[phase.writers :]
    latencies_s = [latency for one in writers for latency in one.latencies_s]
    if errors := [error for one in outcomes for error in one.errors]:
        row.errors.append(f"{name}: {phase.name}: {len(errors)} calls failed: {errors[0]}")
    # Each writer has made one call before it began.
    expected, system.events = system.events + len(latencies_s) + phase.writers, system.count()
    if system.events != expected:
        row.differ(name, f"the count of events after {phase.name}", system.events, expected)
    return _Measured(
        sum(one.rate for one in writers),
        sum(one.rate for one in readers),
        figures.median(latencies_s or [0.0]) * 1e3,
        cpu_s / sum(len(one.latencies_s) for one in outcomes) * 1e3,
    )


def _compare(row: Row, phase: _Phase, ours: _Measured, others: Mapping[str, _Measured]) -> None:
    def add(what: str, unit: str, figure: str, verdicts: Sequence[Verdict | None] = ()) -> None:
        theirs = {name: getattr(one, figure) for name, one in others.items()}
        row.compare(f"{phase.name}: {what}", unit, getattr(ours, figure), theirs, verdicts)

    if phase.writers:
        verdicts = []
        if peer := others.get(_PEER):
            verdicts = [
                at_most(f"{kind}{_PEER} <= {limit:g} x", peer.writes, ours.writes, limit)
                for kind, limit in zip(("", "goal: "), phase.limits, strict=False)
            ]
            if phase.role is Role.BUFFERED:
                verdicts.append(at_least(f">= 5 x {_PEER}", ours.writes, peer.writes, 5))
        add("writes", "/s", "writes", verdicts)
        if phase.role is not Role.BUFFERED:
            add("write p50", "ms", "write_p50_ms")
    if phase.readers:
        other = others.get(OTHER)
        verdicts = [at_least(f">= {OTHER}", ours.reads, other.reads, 1)] if other else []
        add("reads", "/s", "reads", verdicts)
    add("server CPU per call", "ms", "cpu_ms")


def _idle_memory(world: World, row: Row) -> None:
    """Runs one server at a time, because two would share the pages of their libraries."""
    megabytes = {}
    for name, checkout in checkouts(world).items():
        with _alder(world, checkout) as alder:
            alder.plain.create_collection(TABLE)
            token = alder.plain.append(TABLE, [{"number": 0}])
            alder.plain.execute(f"SELECT * FROM {TABLE}", min_positions=token).fetchall()
            alder.await_idle()
            megabytes[name] = tree_rss_bytes(psutil.Process(alder.pid), proportional=True) / 1e6
    ours = megabytes.pop(OURS)
    verdicts = [at_most("<= 1.3 x", ours, theirs, 1.3) for theirs in megabytes.values()]
    row.compare("idle memory (PSS), after one append and query", "MB", ours, megabytes, verdicts)


@contextmanager
def _alder(world: World, checkout: Path | None, *arguments: str) -> Iterator[Alder]:
    folder = world.scratch / f"application-{'other' if checkout else 'ours'}"
    arguments += tuple(shlex.split(world.options.serve_arguments))
    alder = Alder(folder, checkout, arguments) if checkout else world.new_alder(folder, *arguments)
    try:
        yield alder
    finally:
        alder.stop()
        shutil.rmtree(folder)


@contextmanager
def _loaded_alder(world: World, checkout: Path | None, path: Path) -> Iterator[_System]:
    http_port, pg_port, events = free_port(), free_port(), world.options.application_events
    with _alder(world, checkout, f"--http-port={http_port}", f"--pg-port={pg_port}") as alder:
        alder.load_log(path, events, TABLE)
        addresses = dict.fromkeys(Role, alder.target) | {
            Role.POST: f"127.0.0.1:{http_port}",
            Role.INSERT: f"host=127.0.0.1 port={pg_port} user=bench dbname=alder",
        }
        yield _System(alder, addresses, events)


@contextmanager
def _loaded_peer(world: World, path: Path) -> Iterator[_System | None]:
    """Yields None if PostgreSQL can't run here."""
    folder, port = world.scratch / "application-peer", free_port()
    with ExitStack() as stack:
        folder.mkdir()
        stack.callback(shutil.rmtree, folder)
        try:
            if _PEER not in world.missing:
                peer = stack.enter_context(closing(Postgres(folder, port)))
        except MissingError as error:
            world.missing[_PEER] = str(error)
        if _PEER in world.missing:
            yield None
            return
        with peer.connect_by_tcp() as connection:
            connection.execute(f"CREATE TABLE {TABLE} (doc jsonb)")
            with connection.cursor().copy(f"COPY {TABLE} FROM STDIN") as copy:
                copy.write(path.read_bytes())
            # With a pending list, every read would also scan the newest rows.
            index = "USING gin (doc jsonb_path_ops) WITH (fastupdate = off)"
            connection.execute(f"CREATE INDEX ON {TABLE} {index}")
            connection.execute(f"VACUUM (ANALYZE) {TABLE}")
            connection.execute("CHECKPOINT")
        address = f"host=127.0.0.1 port={port} user=bench password={peer.password} dbname=postgres"
        yield _System(peer, dict.fromkeys(Role, address), world.options.application_events)
