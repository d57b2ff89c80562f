"""An S3 server on loopback with the restrictions of real stores. It has no bulk delete."""

import base64
import hashlib
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, urlsplit


class S3Mock(ThreadingHTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.objects: dict[str, bytes] = {}
        self.modified_s: dict[str, float] = {}
        self.has_object_lock = False
        """If True, uploads need a checksum. If False, they must have none."""
        self.write_interval_s = 0.0
        """A write of a key is rejected if it comes sooner than this after the previous one."""
        self.conditions = "obeyed"
        """Or "unquoted" as by Ceph, "ignored", "rejected" with 501, or "never met"."""
        self.throttled = 0
        self.version = ""
        """The version id of all objects, if the bucket has any."""
        self.requests = []
        """The headers of all requests."""
        self._written_s: dict[str, float] = {}
        self._lock = threading.Lock()

    def respond(self, method: str, key: str, headers, body: bytes) -> tuple[int, bytes]:
        with self._lock:
            self.requests.append(headers)
            if "list-type=" in key:
                return 200, self._listing(parse_qs(urlsplit(key).query)["prefix"][0])
            if method == "GET":
                return (200, self.objects[key]) if key in self.objects else _error(404, "NoSuchKey")
            if method == "POST":
                return _error(501, "NotImplemented")
            if time.monotonic() < self._written_s.get(key, 0) + self.write_interval_s:
                self.throttled += 1
                return _error(429, "TooManyRequests")
            self._written_s[key] = time.monotonic()
            if method == "DELETE":
                self.objects.pop(key, None)
                return 204, b""
            return self._put(key, headers, body)

    def _put(self, key: str, headers, body: bytes) -> tuple[int, bytes]:
        checksum = headers["x-amz-checksum-sha256"]
        if checksum and not self.has_object_lock:
            return _error(501, "NotImplemented")
        if self.has_object_lock and checksum != _digest(body):
            return _error(400, "InvalidRequest", "Content-MD5 or x-amz-checksum- is required")
        tag = _digest(self.objects[key]) if key in self.objects else None
        if self.conditions == "rejected" and (headers["If-None-Match"] or headers["If-Match"]):
            return _error(501, "NotImplemented")
        matches = {"obeyed": [f'"{tag}"'], "unquoted": [tag]}.get(self.conditions, [])
        fails = (headers["If-None-Match"] and tag) or headers["If-Match"] not in (None, *matches)
        if fails and self.conditions != "ignored":
            return _error(412, "PreconditionFailed")
        self.objects[key], self.modified_s[key] = body, time.time()
        return 200, b""

    def _listing(self, prefix: str) -> bytes:
        entries = (
            f"<Contents><Key>{key.removeprefix('/bucket/')}</Key><Size>{len(data)}</Size>"
            f"<LastModified>{datetime.fromtimestamp(self.modified_s[key], UTC).isoformat()}"
            "</LastModified></Contents>"
            for key, data in self.objects.items()
            if key.startswith(f"/bucket/{prefix}")
        )
        return f"<ListBucketResult>{''.join(entries)}</ListBucketResult>".encode()


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        sent = self.rfile.read(int(self.headers["Content-Length"] or 0))
        status, body = self.server.respond(self.command, self.path, self.headers, sent)
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("ETag", f'"{_digest(sent or body)}"')
        self.send_header("Last-Modified", self.date_time_string())
        if self.server.version:
            self.send_header("x-amz-version-id", self.server.version)
        self.end_headers()
        self.wfile.write(body)

    do_PUT = do_POST = do_DELETE = do_GET

    def log_message(self, *_) -> None:
        pass


@contextmanager
def s3_mock() -> Iterator[S3Mock]:
    with S3Mock() as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()


def _digest(data: bytes) -> str:
    return base64.b64encode(hashlib.sha256(data).digest()).decode()


def _error(status: int, code: str, message: str = "") -> tuple[int, bytes]:
    return status, f"<Error><Code>{code}</Code><Message>{message}</Message></Error>".encode()
