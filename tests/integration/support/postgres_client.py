"""Clients of PostgreSQL's protocol: psycopg, and one that sends whatever a test wants."""

import socket
import tempfile
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import psycopg
import pytest
from jvm import free_port
from pygwire import messages
from waiting import WAIT_S_MAX

from bench.peers.base import MissingError
from bench.peers.postgres import Postgres


def connected(port: int, **options) -> psycopg.Connection:
    usual = {"host": "127.0.0.1", "user": "admin", "gssencmode": "disable", "autocommit": True}
    return psycopg.connect(port=port, **(usual | options))


@contextmanager
def real_postgres():
    """Starts a PostgreSQL server, and yields a function that connects to it in UTC."""
    with tempfile.TemporaryDirectory() as name:
        Path(name).chmod(0o755)
        try:
            server = Postgres(Path(name), port := free_port())
        except MissingError as error:
            pytest.skip(f"POSTGRESQL TESTS SKIPPED: {error}")
        try:
            login = partial(connected, port, user="bench", password=server.password)
            with login(dbname="postgres") as pg:
                pg.execute("CREATE DATABASE real TEMPLATE template0 LC_CTYPE 'C.UTF-8'")
            yield partial(login, dbname="real", options="-c timezone=UTC")
        finally:
            server.close()


@contextmanager
def fails_with(state: str, match: str | None = None):
    with pytest.raises(psycopg.Error, match=match) as caught:
        yield
    assert caught.value.sqlstate == state, caught.value


def warnings_of(connection: psycopg.Connection) -> list[str]:
    """A list that grows by each warning."""
    said = []
    connection.add_notice_handler(lambda notice: said.append(notice.message_primary))
    return said


class RawClient:
    """``rows``: all that it has got. With ``options``, libpq logs in for it.

    ``names`` and ``error``: the last column names and the last error message that it has got.
    """

    def __init__(self, port: int, **options) -> None:
        self.rows, self.key, self.names, self.error = [], None, [], ""
        self._login = connected(port, sslmode="disable", **options) if options else None
        if self._login:
            self.socket = socket.socket(fileno=socket.dup(self._login.fileno()))
        else:
            self.socket = socket.create_connection(("127.0.0.1", port))
        self.socket.settimeout(WAIT_S_MAX)
        self._file = self.socket.makefile("rb")

    def __enter__(self) -> RawClient:
        return self

    def __exit__(self, *_) -> None:
        self._file.close()
        self.socket.close()
        if self._login:
            self._login.close()

    def start(self, user: str = "admin", until: str = "Z") -> RawClient:
        assert self.ask(messages.StartupMessage({"user": user}), until=until).endswith(until)
        return self

    def send(self, *sent) -> None:
        self.socket.sendall(b"".join(m if isinstance(m, bytes) else m.to_wire() for m in sent))

    def ask(self, *sent, until: str = "Z") -> str:
        """The kinds of the answers, an error as its SQLSTATE; `closed` if the server hangs up."""
        said = []
        try:
            self.send(*sent)
            while head := self._file.read(5):
                said.append(
                    self._noted(chr(head[0]), self._file.read(int.from_bytes(head[1:]) - 4))
                )
                if said[-1] == until:
                    return " ".join(said)
        except ConnectionError:
            pass
        return " ".join([*said, "closed"])

    def _noted(self, kind: str, payload: bytes) -> str:
        if kind == "D":
            self.rows.append(messages.DataRow.decode(payload).columns)
        elif kind == "K":
            self.key = messages.BackendKeyData.decode(payload)
        elif kind == "T":
            self.names = [one.name for one in messages.RowDescription.decode(payload).fields]
        elif kind == "E":
            fields = messages.ErrorResponse.decode(payload).fields
            self.error = fields["M"]
            return fields["C"]
        return kind
