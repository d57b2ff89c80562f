"""Where a client finds its token, and that no error message contains the token."""

import random
import traceback

import pytest

from alder.client import ProgrammingError, connect
from alder.client.credentials import credentials_for

SECRET = "hunter2"


@pytest.fixture
def file(tmp_path, monkeypatch):
    monkeypatch.delenv("ALDER_CREDENTIALS", raising=False)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    path = tmp_path / "alder/credentials.toml"
    path.parent.mkdir()
    path.touch(0o600)
    path.write_text('["a:1"]\ntoken = "stored"\n')
    return path


def test_arguments_override_the_environment_which_overrides_the_file(file, tmp_path, monkeypatch):
    assert [credentials_for(one).token for one in ("a:1", "a:2")] == ["stored", ""]
    (tmp_path / "token").write_text("mounted\n")
    monkeypatch.setenv("ALDER_TOKEN_FILE", str(tmp_path / "token"))
    assert credentials_for("a:1").token == "mounted"
    monkeypatch.setenv("ALDER_TOKEN", "exported")
    given = [credentials_for("a:1", token=one).token for one in (None, "given", "")]
    assert given == ["exported", "given", ""]
    assert "exported" not in repr(credentials_for("a:1"))


@pytest.mark.parametrize("mode", [0o640, 0o604, 0o620])
def test_a_file_that_others_have_access_to_is_refused(file, mode):
    file.chmod(mode)
    with pytest.raises(ProgrammingError, match="chmod 600"):
        credentials_for("a:1")


@pytest.mark.parametrize(
    ("target", "token", "token_file"),
    [
        (f"alder://ann:{SECRET}@a:1", None, ""),
        (f"a:1?token={SECRET}", None, ""),
        ("a:1", f"Bearer {SECRET}", ""),
        ("a:1", f"{SECRET}é", ""),
        pytest.param("a:1", SECRET * 5_000, "", id="long"),
        ("a:1", None, SECRET),
    ],
)
def test_errors_never_quote_a_misplaced_token(target, token, token_file, monkeypatch):
    monkeypatch.setenv("ALDER_TOKEN_FILE", token_file)
    with pytest.raises(ProgrammingError) as refused:
        connect(target, token=token)
    assert SECRET not in "".join(traceback.format_exception(refused.value))


def test_any_file_is_accepted_or_refused_without_revealing_its_token(file):
    chance, outcomes = random.Random(1), set()
    lines = [
        '["a:1"]',
        '[["a:1"]]',
        "[a]",
        'token = "@"',
        "token = @",
        'token = ["@"]',
        "@ = 1",
        "é",
        "",
    ]
    for _ in range(400):
        text = "\n".join(chance.choices(lines, k=3)).replace("@", SECRET)
        file.write_text(text, encoding="latin-1")
        try:
            outcomes.add(credentials_for("a:1").token)
        except ProgrammingError as error:
            outcomes.add("repeated" if SECRET in error.message else "refused")
    assert outcomes == {"", SECRET, "refused"}
