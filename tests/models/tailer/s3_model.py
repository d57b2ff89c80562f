"""A mock object store on loopback, with behaviour that S3Proxy lacks.

Like MinIO and Ceph, it returns milliseconds in listings and whole seconds for HEAD. Like S3, it
accepts any string as a key. It checks no signatures.
"""

import hashlib
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, quote, unquote
from xml.sax.saxutils import escape

KEYS_PER_PAGE = 2
LISTED_NS = 1_767_225_600_789_000_000


def tag_of(data: bytes) -> str:
    return f'"{hashlib.md5(data, usedforsecurity=False).hexdigest()}"'


class S3Model(ThreadingHTTPServer):
    """Serves the same ``objects`` in every bucket."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.objects: dict[str, bytes] = {}


class _Handler(BaseHTTPRequestHandler):
    server: S3Model

    def do_HEAD(self) -> None:
        self.do_GET()

    def do_GET(self) -> None:
        path, _, query = self.path.partition("?")
        data = self.server.objects.get(unquote(path[1:].partition("/")[2]))
        if dict(parse_qsl(query)).get("prefix", "").startswith("denied/_"):
            self._send(403, b"<Error><Code>AccessDenied</Code></Error>", {})
        elif "list-type" in query:
            self._send(200, self._page(dict(parse_qsl(query))).encode(), {})
        elif data is None:
            self._send(404, b"<Error><Code>NoSuchKey</Code></Error>", {})
        elif self.headers.get("If-Match", tag_of(data)) != tag_of(data):
            self._send(412, b"<Error><Code>PreconditionFailed</Code></Error>", {})
        else:
            headers = {"ETag": tag_of(data), "Last-Modified": "Thu, 01 Jan 2026 00:00:00 GMT"}
            if wanted := self.headers["Range"]:
                first, last = map(int, wanted.removeprefix("bytes=").split("-"))
                headers["Content-Range"] = f"bytes {first}-{last}/{len(data)}"
                data = data[first : last + 1]
            self._send(206 if wanted else 200, data, headers)

    def _page(self, asked: dict[str, str]) -> str:
        token = bytes.fromhex(asked.get("continuation-token", "")).decode()
        after, objects = token or asked.get("start-after", ""), self.server.objects
        keys = sorted(k for k in objects if k.startswith(asked.get("prefix", "")) and k > after)
        page, is_encoded = keys[:KEYS_PER_PAGE], "encoding-type" in asked
        text = "".join(
            f"<Contents><Key>{quote(key) if is_encoded else escape(key)}</Key>"
            "<LastModified>2026-01-01T00:00:00.789Z</LastModified>"
            f"<ETag>{tag_of(objects[key])}</ETag><Size>{len(objects[key])}</Size></Contents>"
            for key in page
        )
        text += f"<IsTruncated>{str(page != keys).lower()}</IsTruncated>"
        if page != keys:
            text += f"<NextContinuationToken>{page[-1].encode().hex()}</NextContinuationToken>"
        if is_encoded:
            text += "<EncodingType>url</EncodingType>"
        return f"<ListBucketResult>{text}</ListBucketResult>"

    def _send(self, status: int, body: bytes, headers: dict[str, str]) -> None:
        self.send_response_only(status)
        for name, value in (headers | {"Content-Length": str(len(body))}).items():
            self.send_header(name, value)
        self.send_header("Connection", "close")
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(body)
