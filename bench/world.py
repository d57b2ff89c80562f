"""State that the rows of a run share: directories, data files, the Alder server and the peers.

Data is loaded when a row first needs it, so running one row loads only that row's data. Every load
is measured, and `load-json` and `disk-usage` report on these loads.
"""

import shutil
import time
from collections.abc import Callable, Collection, Mapping
from pathlib import Path
from typing import Final

from rich.console import Console
from rich.markup import escape

from bench.generators import jsonbench
from bench.harness.alder import Alder, Load
from bench.options import PEERS, Options
from bench.peers.base import MissingError, Peer
from bench.peers.kinds import KINDS

COLLECTION: Final = "bluesky"


class World:
    """The shared state of one benchmark run."""

    def __init__(
        self,
        options: Options,
        scratch: Path,
        files: Path,
        console: Console,
        invited: Collection[str],
        beside: Path | None = None,
    ) -> None:
        """``files`` is the directory for generated data, and ``invited`` names the peers to run.

        ``beside`` is another checkout of Alder to compare with in the rows that compare versions.
        """
        self.beside = None if beside is None else beside.resolve()
        self.options = options
        self.scratch = scratch
        self.console = console
        self.missing = {name: "left out by --peers" for name in PEERS if name not in invited}
        """The peers that don't run, each with the reason."""
        self.loads: list[Load] = []
        """The measurements of each load of the events file into Alder."""
        self.peer_load_s: dict[str, list[float]] = {}
        self.log_rates: tuple[float, float] | None = None
        """Alder's maximum events per second in appends, until visible, and in a rebuild."""
        self.files = files
        self._begun = time.monotonic()
        self._alder: Alder | None = None
        self._peers: dict[str, Peer] = {}

    def say(self, text: str) -> None:
        """Prints a progress message with the elapsed time."""
        self.console.print(f"[dim]{time.monotonic() - self._begun:7.1f} s[/]  {text}")

    def events(self, count: int) -> Path:
        """Returns a file of ``count`` JSONBench events, generating it if needed."""
        path = self.files / f"jsonbench-{count}.jsonl"
        if not path.exists():
            self.say(f"writing {count:,} events")
            jsonbench.write(path, count)
        return path

    @property
    def file(self) -> Path:
        """The events that most rows use."""
        return self.events(self.options.events)

    @property
    def alder(self) -> Alder:
        """The shared Alder server. The events file is loaded on first use."""
        return self._alder or self.load_alder()

    def new_alder(self, folder: Path, *arguments: str) -> Alder:
        """Starts an empty server from this checkout."""
        processes = self.options.query_processes
        if processes >= 0:
            arguments += (f"--query-processes={processes}",)
        return Alder(folder, arguments=arguments)

    def load_alder(self) -> Alder:
        """Replaces the shared server with a new one, and loads the events."""
        if self._alder is not None:
            self._alder.stop()
            shutil.rmtree(self.scratch / "alder")
        self._alder = self.new_alder(self.scratch / "alder")
        paths = tuple(filter(None, self.options.cluster_by.split(",")))
        load = self._alder.load_file(self.file, self.options.events, COLLECTION, paths)
        self.loads.append(load)
        self.say(f"alder: {self.options.events / load.visible_s:,.0f} events/s from the file")
        return self._alder

    def peer(self, name: str) -> Peer | None:
        """A peer with the events loaded; None if it can't run here."""
        if name not in self._peers and name not in self.missing:
            self.load_peer(name)
        return self._peers.get(name)

    def load_peer(self, name: str) -> None:
        """Replaces a peer with a new instance, and loads the events."""
        folder = self.scratch / name.replace(" ", "-")
        if name in self._peers:
            self._peers.pop(name).close()
            shutil.rmtree(folder)
        peer = self.fresh_peer(name, folder)
        if peer is None:
            return
        begun = time.perf_counter()
        loaded = peer.load(self.file)
        taken_s = time.perf_counter() - begun
        if loaded != self.options.events:
            raise RuntimeError(f"{name} loaded {loaded} of {self.options.events} events")
        self.peer_load_s.setdefault(name, []).append(taken_s)
        self._peers[name] = peer
        self.say(f"{name}: {loaded / taken_s:,.0f} events/s")

    def fresh_peer(self, name: str, folder: Path) -> Peer | None:
        """Starts an empty peer in a folder. If it can't run, records why and returns None."""
        if name in self.missing:
            return None
        folder.mkdir(parents=True)
        try:
            return KINDS[name](folder)
        except MissingError as error:
            self.missing[name] = str(error)
            self.say(f"[bold yellow]{name} can't run here:[/] {escape(str(error))}")
            return None

    def reopened[T](self, name: str, work: Callable[[Path], T]) -> T:
        """Closes a peer, calls ``work`` with its folder, and reopens the peer."""
        folder = self.scratch / name.replace(" ", "-")
        self._peers.pop(name).close()
        try:
            return work(folder)
        finally:
            self._peers[name] = KINDS[name](folder)

    def more_events(self, skipped: int, events: int) -> Path:
        """Returns a file of events that start ``skipped`` events after the end of :attr:`file`."""
        path = self.files / f"jsonbench-{self.options.events}-after-{skipped}-{events}.jsonl"
        return jsonbench.write_more(path, self.options.events, skipped, events)

    def peers(self, *names: str) -> Mapping[str, Peer]:
        """Loads and returns the named peers (by default all) that can run on this machine."""
        found = {name: self.peer(name) for name in names or KINDS}
        return {name: peer for name, peer in found.items() if peer is not None}

    def release_all(self) -> None:
        """Stops the shared server and peers and deletes their data. The next use reloads them."""
        for name in list(self._peers):
            self._peers.pop(name).close()
            shutil.rmtree(self.scratch / name.replace(" ", "-"))
        if self._alder is not None:
            self._alder.stop()
            shutil.rmtree(self.scratch / "alder")
        self._alder = None
