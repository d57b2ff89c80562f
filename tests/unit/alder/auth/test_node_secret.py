"""The file with the nodes' secret."""

import pytest

from alder.auth.node_secret import SECRET_FILE, node_secrets, read_secrets
from alder.auth.settings import AuthSettings
from alder.errors import AlderError


def test_a_standalone_server_generates_its_secret_once(tmp_path):
    assert node_secrets(AuthSettings(), tmp_path) == ()
    made = node_secrets(AuthSettings("required"), tmp_path)
    assert node_secrets(AuthSettings("required"), tmp_path) == made
    files = [(one.name, one.stat().st_mode & 0o777) for one in tmp_path.iterdir()]
    assert files == [(SECRET_FILE, 0o600)]
    with pytest.raises(AlderError, match="secret_file"):
        node_secrets(AuthSettings("required"), None)


@pytest.mark.parametrize("text", ["", "hunter2", "é" * 40, "a" * 40 + "\nhunter2", "a" * 9_000])
def test_a_weak_secret_is_rejected_and_not_shown(tmp_path_factory, text):
    path = tmp_path_factory.mktemp("secret") / "file"
    path.write_text(text)
    with pytest.raises(AlderError, match="32 to 512") as caught:
        read_secrets(path)
    assert "hunter2" not in caught.value.message
