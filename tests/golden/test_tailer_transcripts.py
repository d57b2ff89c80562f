"""Transcripts of the tailer's state machine: each event, and the effects it has."""

from collections.abc import Mapping
from pathlib import Path

import pytest
from transcript import replay

from alder.v1 import leaf_pb2
from tailer.partition import state_machine
from tailer.partition.events import ReplicaId

FILES = sorted((Path(__file__).parent / "tailer_core").glob("*.txt"))


class Machine:
    """Runs the commands of one transcript file against one state machine."""

    def __init__(self) -> None:
        self._state: state_machine.PartitionState | None = None

    def run(self, name: str, arguments: Mapping[str, str]) -> str:
        """Applies an event, and returns its effects, one per line."""
        if name == "start":
            self._state, effects = state_machine.start(self._map(arguments), 1_000)
        else:
            assert self._state is not None
            self._state, effects = state_machine.step(self._state, self._event(name, arguments))
        lines = [_show(effect) for effect in effects] or ["nothing"]
        if self._state.error:
            lines.append(f"error: {self._state.error}")
        return "\n".join(lines)

    def _event(self, name: str, arguments: Mapping[str, str]) -> state_machine.Event:
        number = int(arguments.get("to", 0))
        match name:
            case "map":
                return state_machine.MapChanged(self._map(arguments))
            case "positions":
                return state_machine.Positions(number, self._offsets(arguments["shards"]))
            case "records":
                begin, _, end = arguments["range"].partition("..")
                return state_machine.RangeRead(number, state_machine.Range(int(begin), int(end)))
            case "answer":
                return state_machine.Pushed(number, _results(arguments["shards"]))
            case "lost":
                return state_machine.PushFailed(number, "no answer came")
            case "tick":
                return state_machine.WaitOver(number)
            case "observed":
                assert self._state is not None
                return state_machine.Observed(
                    self._state.sequence, self._offsets(arguments["shards"])
                )
            case "refused":
                return state_machine.Refused("the topic was created again")
        raise ValueError(name)

    def _map(self, arguments: Mapping[str, str]) -> state_machine.ShardMap:
        words = (word.split(":") for word in arguments["shards"].split(","))
        replicas = frozenset(ReplicaId(int(shard), leaf) for shard, leaf in words)
        return state_machine.ShardMap(int(arguments["epoch"]), replicas)

    def _offsets(self, text: str) -> dict[ReplicaId, int]:
        told = dict(map(int, word.split(":")) for word in text.split(","))
        return {one: told[one.shard] for one in self._state.shard_map.replicas}


def _results(text: str) -> dict[int, state_machine.ShardResult]:
    results = {}
    for word in text.split(","):
        shard, status, offset = word.split(":")
        value = leaf_pb2.ApplyStatus.Value(f"APPLY_STATUS_{status.upper()}")
        results[int(shard)] = state_machine.ShardResult(value, int(offset))
    return results


def _show(effect: state_machine.Effect) -> str:
    match effect:
        case state_machine.Ask(number):
            return f"{number}: ask all leaves for positions"
        case state_machine.Read(number, offset):
            return f"{number}: read from {offset}"
        case state_machine.Push(number, leaf, pushed, slices):
            parts = ", ".join(f"shard {part.shard} from {part.begin}" for part in slices)
            return f"{number}: push {pushed.begin}..{pushed.end} to {leaf}: {parts}"
        case state_machine.Release(replicas):
            return "release " + ", ".join(f"shard {n} on {leaf}" for n, leaf in sorted(replicas))
        case state_machine.Wait(number, failures):
            return f"{number}: wait, failures in a row: {failures}"


@pytest.mark.parametrize("path", FILES, ids=lambda path: path.stem)
def test_transcript(path: Path, pytestconfig: pytest.Config) -> None:
    replay(path, Machine().run, pytestconfig.getoption("--rewrite"))
