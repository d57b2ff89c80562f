"""Adds the proof of :mod:`alder.auth.owner_proof` to the requests that name new sources."""

from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from itertools import pairwise
from typing import Any

from google.protobuf.message import Message

from alder.auth.owner_proof import proving
from alder.sql.tokens import text_of, tokens, verb_of
from alder.v1 import catalog_pb2, query_pb2


def proving_sources(request: Message) -> AbstractContextManager[None]:
    """Returns the block in which the request must be sent."""
    match request:
        case query_pb2.ExecuteRequest() if "://" in request.sql:
            return _with_proof(request, _urls_in(request.sql))
        case catalog_pb2.CreateCollectionRequest():
            return _with_proof(request, request.source_urls)
        case catalog_pb2.ChangeSourcesRequest():
            return _with_proof(request, request.add_urls)
        case catalog_pb2.MirrorRequest():
            return _with_proof(request.tables, [request.tables.url])
    return nullcontext()


@contextmanager
def _with_proof(request: Any, urls: Sequence[str]) -> Iterator[None]:
    with proving(urls) if urls else nullcontext("") as proof:
        request.owner_proof = proof
        yield


def _urls_in(sql: str) -> list[str]:
    """Finds the options ``source = 'URL'`` of a CREATE statement."""
    if verb_of(sql) != "CREATE":
        return []
    words = (token for token in tokens(sql) if token.text != "=")
    return [
        url for name, value in pairwise(words) if name.word == "SOURCE" and (url := text_of(value))
    ]
