"""A receiver of webhooks on loopback, and the view of one alert that its requests give."""

import ssl
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

from standardwebhooks import Webhook
from waiting import eventually


class Receiver(ThreadingHTTPServer):
    """Records each request, and then responds with the status that ``respond`` returns."""

    def __init__(self, tls: ssl.SSLContext | None) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        self.url = f"http{'s' * bool(tls)}://127.0.0.1:{self.server_port}"
        self.requests: list[tuple[str, dict[str, str], bytes]] = []
        self.respond = lambda: 204
        self.location = ""

    def create(self, connection, name: str, rest: str) -> Inbox:
        sql = f"CREATE OR REPLACE ALERT {name} WEBHOOK '{self.url}/hook-of-{name}' {rest}"
        return Inbox(self, name, connection.execute(sql).fetchone()[2])


class _Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        size = int(self.headers.get("content-length", 0))
        with suppress(OSError):  # The sender may be killed.
            if len(body := self.rfile.read(size)) == size:
                self.server.requests.append((self.path, dict(self.headers), body))
                self.send_response(self.server.respond())
                self.send_header("location", self.server.location)
                self.end_headers()

    do_GET = do_POST

    def log_message(self, *_) -> None:
        pass


@contextmanager
def receiving(tls: ssl.SSLContext | None = None) -> Iterator[Receiver]:
    with Receiver(tls) as receiver:
        Thread(target=receiver.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield receiver
        finally:
            receiver.shutdown()


@dataclass
class Inbox:
    receiver: Receiver
    name: str
    secret: str
    taken: int = 0

    def __post_init__(self) -> None:
        self._verified: list[dict] = []

    def attempts(self) -> list[dict]:
        """All requests. Each is verified only once, because signatures expire."""
        own = [one for one in self.receiver.requests if one[0] == f"/hook-of-{self.name}"]
        for _, headers, body in own[len(self._verified) :]:
            event = Webhook(self.secret).verify(body, headers)
            self._verified.append({**event.pop("data"), **event, "id": headers["webhook-id"]})
        return self._verified

    def notifications(self) -> list[dict]:
        """The last attempt for each id, in the order of the first ones."""
        return list({one["id"]: one for one in self.attempts()}.values())

    def next(self) -> dict:
        self.taken += 1
        what = f"notification {self.taken} of {self.name}"
        return eventually(lambda: self.notifications()[self.taken - 1 :], what)[0]


def shown(connection, name: str) -> dict:
    """An alert's row of SHOW ALERTS."""
    cursor = connection.execute("SHOW ALERTS")
    [row] = [row for row in cursor.fetchall() if row[0] == name]
    return {column[0]: value for column, value in zip(cursor.description, row, strict=True)}


def rows(notification: dict, change: str = "fired") -> list[dict]:
    return [one["row"] for one in notification[change]]
