"""The position tokens of a reader who may query only a view, such as a tenant.

Plain positions would count the hidden rows, and would let the reader choose any past moment. So the
reader gets the cut of each result encrypted. As ``as_of``, it repeats that cut and the value of
``now()``, for a limited time and only for the views and claims with which it was taken.
"""

from collections.abc import Iterable
from typing import Final

import msgspec

from aggregator.subscriptions.position import OPAQUE, PositionCipher
from alder.catalog.model import LOG_SOURCE, Snapshot
from alder.catalog.positions import PositionVector
from alder.common_errors import conflict, invalid
from alder.errors import AlderError, Reason
from alder.v1.query_pb2 import CollectionRead, ExecuteRequest, MinPositions

LENT_CUT_HOURS: Final = 24
"""How long a reader with borrowed privileges may use a cut, whose rows may be hidden by now."""
_TOKENS_MAX: Final = 64


class OpaqueCut(msgspec.Struct, frozen=True, array_like=True):
    """What an opaque position token contains.

    ``collections``: by name, the id of the log's topic and the positions. ``definitions``: a hash
    of each view and saved query, and of each value of the reader, that the statement used.
    """

    now_us: int
    collections: dict[str, tuple[str, str]]
    definitions: frozenset[str]


def encrypt_cut(
    reads: Iterable[CollectionRead],
    definitions: frozenset[str],
    now_us: int,
    snapshot: Snapshot,
    user: str,
) -> str:
    """Returns the opaque token for a result."""
    if not snapshot.access.message.salt_seed:
        return OPAQUE  # It is refused later, whereas an empty token would be ignored.
    collections = {
        read.collection: (
            _topic_id(snapshot, read.collection),
            str(PositionVector.from_proto(read.positions)),
        )
        for read in reads
        if not read.as_of
    }
    text = msgspec.json.encode(OpaqueCut(now_us, collections, definitions)).decode()
    return _cipher(snapshot, user).encrypt(text)


def resolve_tokens(
    request: ExecuteRequest, snapshot: Snapshot, user: str, wall_clock_us: int
) -> OpaqueCut | None:
    """Replaces a request's opaque tokens with their positions. Returns the cut of its ``as_of``.

    Raises AlderError: INVALID_ARGUMENT, OUT_OF_RANGE, CONFLICT.
    """
    if tokens := [entry.opaque for entry in request.min_positions if entry.opaque]:
        if len(tokens) > _TOKENS_MAX:
            raise invalid(f"min_positions may have {_TOKENS_MAX} opaque tokens; pass the newest")
        least = [entry for entry in request.min_positions if not entry.opaque]
        for token in tokens:
            least += _positions(_decrypt(token, snapshot, user), snapshot)
        request.ClearField("min_positions")
        request.min_positions.extend(least)
    if not any(entry.opaque for entry in request.as_of):
        return None
    if len(request.as_of) > 1:
        raise invalid("as_of can't combine an opaque token with others; pass that of one result")
    cut = _decrypt(request.as_of[0].opaque, snapshot, user)
    if request.now_us not in (0, cut.now_us):
        raise invalid("an opaque token has its own value of now(); leave now_us out")
    if wall_clock_us - cut.now_us > LENT_CUT_HOURS * 3_600_000_000:
        raise AlderError(
            Reason.OUT_OF_RANGE,
            f"an opaque token is valid as as_of for {LENT_CUT_HOURS} hours; start again at the "
            "first page",
        )
    positions = _positions(cut, snapshot)
    if len(positions) < len(cut.collections):
        raise conflict("a collection was replaced since as_of; start again at the first page")
    request.ClearField("as_of")
    request.as_of.extend(positions)
    return cut


def _positions(cut: OpaqueCut, snapshot: Snapshot) -> list[MinPositions]:
    """Leaves out the collections that were dropped or replaced."""
    return [
        MinPositions(collection=name, positions=PositionVector.from_text(text).to_proto())
        for name, (topic_id, text) in cut.collections.items()
        if topic_id == _topic_id(snapshot, name)
    ]


def _decrypt(token: str, snapshot: Snapshot, user: str) -> OpaqueCut:
    cipher = _cipher(snapshot, user)
    try:
        return msgspec.json.decode(cipher.decrypt(token), type=OpaqueCut)
    except AlderError:
        raise invalid(
            "the opaque token is not from one of your query results on this server; run the query "
            "without it"
        ) from None


def _topic_id(snapshot: Snapshot, name: str) -> str:
    collection = snapshot.collections.get(name)
    return collection.source(LOG_SOURCE).topic_id if collection else ""


def _cipher(snapshot: Snapshot, user: str) -> PositionCipher:
    """Raises AlderError if there is no secret, without which anyone could forge a token."""
    if not (secret := snapshot.access.message.salt_seed):
        raise invalid(
            "the server has no key for opaque tokens yet; have an admin grant a privilege"
        )
    return PositionCipher(secret + b"results", user)
