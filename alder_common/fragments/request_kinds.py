"""Groups fragment requests that are likely to take equally long."""

from typing import NamedTuple

from alder.v1 import leaf_pb2


class RequestKind(NamedTuple):
    """Equal for requests that differ only in their values. No result may depend on it."""

    collection_id: int
    statement: int | str
    """The id of the statement's shape; the fragment's SQL if the request has none."""
    columns: tuple[tuple[str, str], ...]
    """The generated names tell the fragments of one statement apart."""
    is_aggregate: bool
    reads_no_rows: bool


def kind_of(request: leaf_pb2.FragmentRequest) -> RequestKind:
    """The key under which aggregators and leaves remember how long such requests take."""
    fragment = request.fragment
    return RequestKind(
        request.collection_id,
        request.shape_id or fragment.sql,
        tuple([(one.name, one.path) for one in fragment.columns]),
        fragment.partial_aggregate,
        fragment.HasField("estimate") or request.explains,
    )
