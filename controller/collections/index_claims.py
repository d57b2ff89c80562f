"""Records which index of a shipper writes to a collection. Does no I/O.

Indexes such as ``shop-eu`` and ``shop.eu`` have the same collection name, and would overwrite each
other's documents. So the gateway accepts only the first.
"""

from collections.abc import Sequence
from dataclasses import replace

from alder.catalog.model import Collection, Snapshot
from alder.common_errors import invalid
from alder.v1 import catalog_pb2
from controller.changes import Change, PutCollection
from controller.collections.requests import TEXT_CHARACTERS_MAX


def claim(
    snapshot: Snapshot, serving: Collection, request: catalog_pb2.ClaimIndexRequest
) -> Sequence[Change]:
    """Names the index in a collection that has none, and in the copy of a running rebuild."""
    if not 0 < len(request.index_name) <= TEXT_CHARACTERS_MAX:
        raise invalid(f"the name of an index must have 1 to {TEXT_CHARACTERS_MAX} characters")
    return [
        PutCollection(replace(one, settings=replace(one.settings, index_name=request.index_name)))
        for one in snapshot.collections.values()
        if one.log_topic == serving.name and not serving.settings.index_name
    ]
