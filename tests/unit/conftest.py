"""A server that is faked, for tests of the client and of commands."""

from collections.abc import Iterator

import pytest
from client_fakes import Model, fake_server

from leaf.compiled.library import Library


@pytest.fixture
def server() -> Iterator[tuple[str, Model]]:
    with fake_server() as started:
        started[1].create("gh")
        yield started


@pytest.fixture
def model(server: tuple[str, Model]) -> Model:
    return server[1]


@pytest.fixture(autouse=True)
def _without_page_loops(monkeypatch: pytest.MonkeyPatch) -> None:
    """An earlier test may have started to load them, which would change counts of work."""
    monkeypatch.setattr("leaf.compiled.page_loops.LIBRARY", Library())


@pytest.fixture(scope="session")
def compiled() -> Library:
    loaded = Library()
    loaded.load()
    return loaded


@pytest.fixture
def with_page_loops(monkeypatch: pytest.MonkeyPatch, compiled: Library) -> None:
    monkeypatch.setattr("leaf.compiled.page_loops.LIBRARY", compiled)
