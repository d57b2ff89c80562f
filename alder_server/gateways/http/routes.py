"""The table of Alder's own HTTP routes. A test checks that ``openapi.json`` matches it."""

from pathlib import Path
from typing import Final

import xxhash
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from alder_server.gateways.http import documents, files, query, resources, subscription
from alder_server.gateways.http.call import Endpoint
from alder_server.gateways.http.errors import JSON
from alder_server.gateways.intake.first_use import TIME_HEADERS, TIME_PARAMETERS

_COLLECTION: Final = "/v1/collections/{name}"
API: Final = (
    # Routes are tried in order, and this one gets the most requests.
    Endpoint(
        "POST",
        f"{_COLLECTION}/documents",
        documents.append,
        ("partition", *TIME_PARAMETERS, "create"),
        headers=TIME_HEADERS,
    ),
    Endpoint("POST", "/v1/query", query.answer, ("format",)),
    Endpoint("POST", "/v1/subscribe", subscription.answer),
    Endpoint("PUT", _COLLECTION, resources.create_collection),
    Endpoint(
        "POST",
        f"{_COLLECTION}/files",
        files.load,
        (*files.PARAMETERS, *TIME_PARAMETERS),
        headers=TIME_HEADERS,
    ),
    Endpoint("POST", f"{_COLLECTION}/files/preview", files.preview, files.PARAMETERS),
    Endpoint("GET", f"{_COLLECTION}/quarantine", resources.quarantine, ("after", "only")),
    Endpoint("POST", f"{_COLLECTION}/quarantine/redrive", resources.redrive, ("after", "only")),
    Endpoint("POST", f"{_COLLECTION}/quarantine/drop", resources.drop_records, ("after", "only")),
    Endpoint("GET", "/v1/session", resources.session),
    Endpoint("GET", "/v1/catalog", resources.catalog),
    Endpoint("GET", "/v1/functions", resources.functions),
    Endpoint("GET", "/v1/status", resources.status),
    Endpoint("GET", "/v1/cluster", resources.cluster),
    Endpoint("GET", "/v1/jobs", resources.jobs),
    Endpoint("GET", "/v1/queries", resources.queries),
    Endpoint("DELETE", "/v1/queries/{query_id}", resources.cancel),
)
_HERE: Final = Path(__file__).parent
_MEDIA_TYPES: Final = {
    ".html": "text/html",
    ".css": "text/css",
    ".js": "text/javascript",
    ".json": JSON,
    ".svg": "image/svg+xml",
    ".txt": "text/plain",
}


def public_routes() -> list[Route]:
    """Returns the routes for static files, which hold no user data and need no authentication.

    Each file gets its own route at startup, so a path from a request is never used as a file name.
    """
    console = (one for one in (_HERE / "console").rglob("*") if one.suffix in _MEDIA_TYPES)
    return [
        _file("/", _HERE / "console/index.html"),
        _file("/v1/openapi.json", _HERE / "openapi.json"),
        *(_file(f"/{one.relative_to(_HERE).as_posix()}", one) for one in console),
    ]


def _file(path: str, file: Path) -> Route:
    # Browsers fetch the icon whenever the address changes, which each click in Explore does.
    caching = "max-age=3600" if file.suffix == ".svg" else "no-cache"

    def answer(request: Request) -> Response:
        data = file.read_bytes()
        headers = {"etag": f'"{xxhash.xxh3_64_hexdigest(data)}"', "cache-control": caching}
        if request.headers.get("if-none-match") == headers["etag"]:
            return Response(status_code=304, headers=headers)
        return Response(data, headers=headers, media_type=_MEDIA_TYPES[file.suffix])

    return Route(path, answer)
