"""Which client a full gateway closes."""

import time

from alder_server.gateways.silence import Silence, to_evict


def silent(seconds):
    silence = Silence()
    silence.since_s = time.monotonic() - seconds
    return silence


def test_the_user_with_the_most_connections_loses_the_one_that_is_silent_longest():
    clients = {1: ("ann", silent(9000)), 2: ("bob", silent(100)), 3: ("bob", silent(900))}
    assert [to_evict(clients, user) for user in ("ann", "bob", "new")] == [3, 3, 3]


def test_active_clients_and_users_with_fewer_connections_are_kept():
    clients = {1: ("ann", silent(9000)), 2: ("bob", silent(0)), 3: ("bob", Silence())}
    assert to_evict(clients, "bob") is None
