"""The audit log counts every call, in a bounded number of lines."""

import asyncio
import json

import pytest

from alder.auth.tokens import new_token
from alder.errors import AlderError
from alder_server.guard import audit
from alder_server.guard.audit import REFUSALS_MAX, AuditLog, Event

READ = Event("ana", "jwt", "ipv4:127.0.0.1", "Query.Execute", "events", "")


def lines_of(path, events, is_change=False, pause_s=0):
    async def scenario():
        log = AuditLog(str(path))
        await log.start()
        for event in events:
            log.record(event, is_change)
            await asyncio.sleep(pause_s)
        await log.close()

    asyncio.run(scenario())
    return [json.loads(line) for line in path.read_text().splitlines()]


def test_repeats_are_counted_except_for_changes_and_in_a_new_window(tmp_path, monkeypatch):
    assert [one["calls"] for one in lines_of(tmp_path / "a", [READ] * 3)] == [1, 2]
    assert [one["calls"] for one in lines_of(tmp_path / "b", [READ] * 3, True)] == [1, 1, 1]
    monkeypatch.setattr(audit, "WINDOW_S", 0)
    assert [one["calls"] for one in lines_of(tmp_path / "c", [READ] * 3, pause_s=0.01)] == [1] * 3
    assert (tmp_path / "a").stat().st_mode & 0o777 == 0o600


def test_a_flood_is_bounded_and_does_not_hide_other_users(tmp_path):
    flood = [Event("", "", str(n), "Log.Append", "", "UNAUTHENTICATED") for n in range(5_000)]
    lines = lines_of(tmp_path / "a", [*flood, READ])
    assert len(lines) == REFUSALS_MAX + 2
    assert sum(one["calls"] for one in lines if not one["allowed"]) == len(flood)
    assert [(one["user"], one["about"]) for one in lines if one["allowed"]] == [("ana", "events")]


def test_a_name_cannot_forge_a_line_or_reveal_a_token(tmp_path):
    token = new_token()
    [line] = lines_of(tmp_path / "a", [READ._replace(about=f'"}}\n\ud800{token[:-1]}')])
    assert line["about"] == f'"}}\n?{token[:19]}…'


def test_no_line_is_lost_when_the_file_cannot_be_written(tmp_path, caplog):
    async def scenario():
        log = AuditLog(str(tmp_path / "gone" / "a"))
        with pytest.raises(AlderError, match="can't write the audit log"):
            await log.start()
        log.record(READ._replace(refusal="FORBIDDEN"))
        await log.close()

    asyncio.run(scenario())
    assert json.loads(caplog.messages[-1])["user"] == "ana"
