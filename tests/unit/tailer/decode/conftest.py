import pytest

from tailer.decode.json.scanner import LIBRARY


@pytest.fixture(autouse=True, scope="session")
def _with_loops() -> None:
    LIBRARY.load()
