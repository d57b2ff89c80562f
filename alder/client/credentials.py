"""Looks up the access token and TLS files for a server, in arguments, the environment or a file.

Error messages never include the value of a setting, because the value could be a secret token that
the user put in the wrong setting.
"""

import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from alder.auth.model import TOKEN_CHARACTERS_MAX
from alder.config import TlsSettings, is_address, load_table
from alder.dbapi_errors import as_client_error, invalid_argument
from alder.errors import AlderError
from alder.rpc.security import ChannelSecurity
from alder.rpc.tls import TlsFiles

Given = str | os.PathLike[str] | None
FILE_VARIABLE: Final = "ALDER_CREDENTIALS"
TOKEN_FILE_VARIABLE: Final = "ALDER_TOKEN_FILE"
_NAMES: Final = ("token", "tls_cert", "tls_key", "tls_ca")
_TOKEN: Final = re.compile(rf"[!-~]{{0,{TOKEN_CHARACTERS_MAX}}}")


def credentials_for(address: str, **given: Given) -> ChannelSecurity:
    """Returns the access token and TLS settings for one server address.

    The parameter ``given`` holds the arguments of ``connect``. An argument that is None is read
    from the environment, or else from the credentials file. Raises ProgrammingError for an invalid
    token or file.
    """
    try:
        arguments = {name: os.fspath(value) for name, value in given.items() if value is not None}
        found = {**_from_file(address), **_from_environment(), **arguments}
        token, *files = (found.get(name, "").strip() for name in _NAMES)
        if not _TOKEN.fullmatch(token):
            raise invalid_argument(
                f"an access token must be one word of at most {TOKEN_CHARACTERS_MAX:,} ASCII "
                "characters; check that only the token was copied"
            )
        cert, key, ca = map(os.path.expanduser, files)
        return ChannelSecurity(token, TlsFiles(TlsSettings(cert, key, ca)) if any(files) else None)
    except AlderError as error:
        raise as_client_error(error) from None


def _from_environment() -> Mapping[str, str]:
    found = {name: value for name in _NAMES if (value := os.environ.get(f"ALDER_{name.upper()}"))}
    if "token" not in found and (path := os.environ.get(TOKEN_FILE_VARIABLE)):
        try:
            with Path(path).open(errors="replace") as file:
                found["token"] = file.readline(TOKEN_CHARACTERS_MAX + 1)
        except OSError as error:
            message = f"can't read the file named in {TOKEN_FILE_VARIABLE}: {error.strerror}"
            raise invalid_argument(message) from None
    return found


def _from_file(address: str) -> Mapping[str, str]:
    """Reads the entry for one server address from the credentials file.

    The file has one entry per address, so that a token is never sent to the wrong server.
    """
    folder = os.environ.get("XDG_CONFIG_HOME") or os.path.expanduser("~/.config")
    usual = f"{folder}/alder/credentials.toml"
    name = os.environ.get(FILE_VARIABLE, usual if os.path.exists(usual) else "")
    if not name:
        return {}
    path = Path(name)
    entries = load_table(path)
    # Windows has no such mode bits: it reports every file as open to all.
    if os.name == "posix" and path.stat().st_mode & 0o077:
        raise invalid_argument(f"other users have access to {path}; run: chmod 600 {path}")
    entry = entries.get(address, {})
    if not (
        all(map(is_address, entries))
        and isinstance(entry, dict)
        and all(key in _NAMES and isinstance(value, str) for key, value in entry.items())
    ):
        raise invalid_argument(
            f'{path} is not a valid credentials file; write a table ["HOST:PORT"] for each server, '
            f"with string values and only these keys: {', '.join(_NAMES)}"
        )
    return entry
