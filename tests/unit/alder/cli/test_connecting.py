"""Commands wait for a server that is starting, and for nothing else."""

import errno
import socket
from collections.abc import Iterator

import pytest

from alder.cli import connecting


@pytest.fixture
def starting() -> Iterator[socket.socket]:
    """A bound socket, which refuses connections until it listens."""
    with socket.socket() as made:
        made.bind(("127.0.0.1", 0))
        yield made


def address_of(server: socket.socket) -> str:
    return f"127.0.0.1:{server.getsockname()[1]}"


def test_a_command_waits_until_the_server_listens(
    starting: socket.socket, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    pauses: list[float] = []

    def pause(seconds: float) -> None:
        pauses.append(seconds)
        if len(pauses) == 3:
            starting.listen()

    monkeypatch.setattr(connecting, "WAIT_S_MAX", 1e9)
    monkeypatch.setattr(connecting, "SILENT_S", 0.0)
    monkeypatch.setattr(connecting.time, "sleep", pause)
    monkeypatch.setattr(connecting, "_PROBE_S", 60.0)
    connecting.connect(address_of(starting)).close()
    assert len(pauses) == 3
    said = capsys.readouterr()
    assert (said.out, said.err) == (
        "",
        f"waiting for a server to start at {address_of(starting)} ...\n",
    )


def test_one_of_several_addresses_is_enough(
    starting: socket.socket, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(connecting, "_PROBE_S", 60.0)
    monkeypatch.setattr(connecting.time, "sleep", lambda _: pytest.fail("it waits"))
    with socket.create_server(("127.0.0.1", 0)) as ready:
        both = f"{address_of(starting)},{address_of(ready)}"
        assert connecting.wait_until_listening(both) == address_of(ready)


def test_the_wait_for_a_server_is_limited(
    starting: socket.socket, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(connecting, "WAIT_S_MAX", 0.01)
    connecting.wait_until_listening(address_of(starting))


def test_only_a_refused_connection_causes_a_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*arguments: object, **options: object) -> None:
        raise OSError(errno.EHOSTUNREACH, "no route")

    monkeypatch.setattr(connecting.socket, "create_connection", fail)
    monkeypatch.setattr(connecting.time, "sleep", lambda _: pytest.fail("it waits"))
    connecting.wait_until_listening("127.0.0.1:1")
