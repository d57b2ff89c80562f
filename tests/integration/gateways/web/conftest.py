import pytest


@pytest.fixture(scope="module")
def admin(server):
    """A connection with all privileges to the module's ``server``."""
    with server.connect() as connection:
        yield connection
