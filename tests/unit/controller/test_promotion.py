"""What a restored catalog holds back."""

import pytest

from alder.auth import tokens
from alder.auth.access_list import AccessList
from alder.auth.model import CERTIFICATE, JWT, NODE, Principal
from alder.catalog.identity import ServerIdentity
from alder.catalog.model import Snapshot
from alder.errors import AlderError
from alder.v1 import access_pb2
from alder.v1.alert_pb2 import Alert
from alder_common.catalog.snapshot_messages import SnapshotEncoder
from controller import promotion
from controller.access import edits
from controller.changes import CatalogState, PutAccess, PutAlert
from controller.election.encoding import decode_state, encode_state

OLD, NEW = tokens.new_token(), tokens.new_token()


def with_token(state, token):
    message = AccessList.copy_of(state.snapshot.access.message).message
    edits.create_token(message, access_pb2.CreateTokenRequest(user="a", roles=["admin"]), token, 1)
    return state.applied([PutAccess(AccessList(message))])


def held(state):
    """As after a restore of the catalog alone, which gives the server no name."""
    state = state.applied(promotion.hold(state, ServerIdentity()))
    return decode_state(encode_state(state, SnapshotEncoder()), "url")


@pytest.mark.parametrize(
    "proof", [tokens.id_of(OLD), CERTIFICATE, JWT], ids=["token", "tls", "jwt"]
)
def test_only_nodes_and_new_tokens_are_accepted_until_the_promotion(proof):
    state = with_token(held(with_token(CatalogState(Snapshot(1)), OLD)), NEW)
    access = state.snapshot.access
    with pytest.raises(AlderError, match="alder backup promote"):
        access.identity_of(Principal("a", proof), 0)
    assert access.identity_of(Principal("", NODE), 0).node
    assert access.identity_of(access.principal_of_token(NEW), 0).is_admin
    promoted = state.applied(promotion.promote(state))
    assert promoted.snapshot.access.identity_of(Principal("a", proof), 0).is_admin
    assert not promotion.problems(promoted)


def test_other_nodes_learn_of_the_hold():
    state = held(CatalogState(Snapshot(1)).applied([PutAlert(Alert(name="a"))]))
    assert state.snapshot.identity.is_held
    assert "notifications of alerts wait" in promotion.problems(state)[0].message


def test_a_server_that_shares_nothing_needs_no_promotion():
    state = held(CatalogState(Snapshot(1)))
    assert (promotion.problems(state), promotion.promote(state)) == ([], [])
