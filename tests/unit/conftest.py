"""A server that is faked, for tests of the client and of commands."""

from collections.abc import Iterator

import pytest
from client_fakes import Model, fake_server


@pytest.fixture
def server() -> Iterator[tuple[str, Model]]:
    with fake_server() as started:
        started[1].create("gh")
        yield started


@pytest.fixture
def model(server: tuple[str, Model]) -> Model:
    return server[1]
