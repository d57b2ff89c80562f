"""What leaves and aggregators share about requests that read the changes of a transaction.

:mod:`aggregator.gather.change_delivery` explains the protocol.
"""

from typing import Final

from alder.errors import AlderError, Reason
from alder.v1 import leaf_pb2

_MISSING: Final = "own_changes_missing"
_KEY_CHANGED: Final = "own_key_changed"


def reads_own_changes(request: leaf_pb2.FragmentRequest) -> bool:
    """True if a fragment reads uncommitted changes to one of its collections."""
    return request.HasField("own_changes") or request.joined.HasField("own_changes")


def changes_missing() -> AlderError:
    """The error for a request that names changes which a leaf does not have.

    A user sees it only if the leaf drops them again and again, as soon as they have been sent.
    """
    return AlderError(
        Reason.LIMIT,
        "a leaf has no memory left for the uncommitted changes that the statement reads; commit "
        "first, or try again when fewer large transactions are open",
        None,
        **{_MISSING: "true"},
    )


def are_changes_missing(error: AlderError) -> bool:
    """True for a result of :func:`changes_missing`, also after it has crossed the network."""
    return _MISSING in error.metadata


def key_changed() -> AlderError:
    """The error for a written key whose state at the query's cut is no longer known."""
    return AlderError(
        Reason.CONFLICT,
        "another transaction has changed a row or key that this transaction has written too; "
        "repeat the transaction",
        None,
        **{_KEY_CHANGED: "true"},
    )


def has_key_changed(error: AlderError) -> bool:
    """True for a result of :func:`key_changed`. A newer cut may not have that problem."""
    return _KEY_CHANGED in error.metadata
