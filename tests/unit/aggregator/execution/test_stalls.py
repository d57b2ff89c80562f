"""Results warn of stuck ingest, without a call for each query."""

from dataclasses import replace
from pathlib import Path

from controller_scenario import Clock, beat, create, use
from log_scenario import append, message

from aggregator.execution import stalls
from alder.catalog.positions import PositionVector
from alder.v1 import query_pb2
from alder_log import EmbeddedLog
from controller.service import Controller


def test_a_result_warns_while_it_stays_at_an_old_record(tmp_path: Path, monkeypatch) -> None:
    clock, calls = Clock(), []
    monkeypatch.setattr(stalls, "WAIT_S_MAX", None)

    async def scenario(controller: Controller, log: EmbeddedLog) -> None:
        await beat(controller, "leaf")
        await create(controller, "t")
        await append(log, message("{}", partition=1))
        offsets, begun_s = log.offsets, clock()
        monkeypatch.setattr(log, "offsets", lambda *a, **k: calls.append(1) or offsets(*a, **k))
        watch = stalls.Stalls(log, None, lambda: int((clock() - begun_s) * 1e6), clock)

        async def warnings(at: str, snapshot=controller.snapshot, **fields: str) -> list[str]:
            positions = PositionVector.from_text(at).to_proto()
            read = query_pb2.CollectionRead(collection="t", positions=positions, **fields)
            return await watch.warnings(snapshot, [read])

        assert await warnings("") == []
        clock.now_s += 60.5
        for _ in range(100):
            (warning,) = await warnings("log/0:5")
            assert warning.startswith("the rows of t are 60 s behind the log")
        assert len(calls) == 2
        assert await warnings("log/1:1") == []
        assert await warnings("", as_of="log/1:0") == []
        table = controller.snapshot.collections["t"]
        paused = replace(table, sources=tuple(replace(one, paused=True) for one in table.sources))
        assert await warnings("", replace(controller.snapshot, collections={"t": paused})) == []

    use(tmp_path, scenario, clock)
