"""The shared secret with which nodes authenticate to each other.

Anyone who can read the secret has full access to the cluster.
"""

import logging
import os
import re
import secrets
import stat
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import Final

from alder.auth.settings import AuthSettings
from alder.common_errors import invalid

logger = logging.getLogger(__name__)
SECRET_FILE: Final = "node-secret"
_SECRET: Final = re.compile(rb"[!-~]{32,512}")
_FILE_BYTES_MAX: Final = 4_096


def node_secrets(settings: AuthSettings, data: Path | None) -> tuple[str, ...]:
    """Returns the shared secrets that this process accepts from other nodes.

    The process sends the first secret in its own calls. ``data`` is the data directory of a
    standalone server. If no secret is configured, such a server generates one in that directory.
    Raises AlderError if a required secret is missing or invalid.
    """
    if settings.secret_file:
        return read_secrets(Path(settings.secret_file))
    if settings.required and data is not None:
        if not (data / SECRET_FILE).exists():
            new_secret_file(data / SECRET_FILE)
        return read_secrets(data / SECRET_FILE)
    if settings.required and not settings.node_certificate:
        raise invalid(
            "authentication is required, but the nodes have no credentials for each other; give "
            "all nodes the same secret_file in [auth] (`alder certs dev` creates one), or set "
            "node_certificate"
        )
    return ()


def read_secrets(path: Path) -> tuple[str, ...]:
    """Reads the nodes' shared secrets from a file with one secret per line.

    During a rotation the file has both the old and the new secret. Raises AlderError if the file is
    unreadable or invalid.
    """
    try:
        with path.open("rb") as file:
            lines = file.read(_FILE_BYTES_MAX).split()
            mode = os.fstat(file.fileno()).st_mode
    except OSError as error:
        # Don't show the path: the user may have given the secret itself by mistake.
        message = f"can't read the file with the nodes' secret ({error.strerror}); check its path"
        raise invalid(message) from None
    if not lines or not all(map(_SECRET.fullmatch, lines)):
        raise invalid(
            f"{path} must have a line of 32 to 512 random ASCII characters without spaces; "
            "generate such a line with `openssl rand -hex 32`"
        )
    if mode & stat.S_IROTH:
        logger.warning("all users of this machine may read the secret in %s; chmod o-r it", path)
    return tuple(line.decode() for line in lines)


def new_secret_file(path: Path) -> None:
    """Writes a new secret to a file that only its owner can read. Raises OSError."""
    path.parent.mkdir(parents=True, exist_ok=True)
    with NamedTemporaryFile("w", dir=path.parent, prefix=f".{path.name}", delete=False) as file:
        print(secrets.token_hex(32), file=file, flush=True)
        os.fsync(file.fileno())
    Path(file.name).replace(path)
