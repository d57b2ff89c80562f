"""Lets a client prove that it runs on the server's machine as the server's user, or as root.

A server reads sources with its own permissions and passwords. Without authentication, it can't tell
its owner from any other caller. So the client creates an empty, private directory for each source
URL, and the server checks who owns it. The directory's name is a hash of the URL and of a random
string, the *proof*, which the request carries.

No secret is stored or sent. A server that passes the request on to another gains only the sources
that the user asked for, and only until the call returns.
"""

import hashlib
import os
import secrets
import stat
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

FOLDER: Final = Path("/tmp")
"""Both sides must agree on it, so TMPDIR does not apply."""


@contextmanager
def proving(urls: Sequence[str]) -> Iterator[str]:
    """Yields a proof that is valid for these URLs until the block ends."""
    proof = secrets.token_hex(16)
    paths = {_path_of(proof, url) for url in urls}
    # A client without the folder can still add the sources that the operator has allowed.
    with suppress(OSError):
        for path in paths:
            path.mkdir(0o700)
    try:
        yield proof
    finally:
        for path in paths:
            with suppress(OSError):
                path.rmdir()


def is_proven(proof: str, url: str) -> bool:
    """True if this process's user, or root, is :func:`proving` the URL now."""
    try:
        folder, found = FOLDER.stat(), _path_of(proof, url).lstat()
    except OSError:
        return False
    # Another user must not be able to give the name to some directory of ours. The sticky bit
    # prevents a rename within the folder, and a move into it needs the permission to write.
    return (
        bool(folder.st_mode & stat.S_ISVTX)
        and stat.S_ISDIR(found.st_mode)
        and not found.st_mode & (stat.S_IWGRP | stat.S_IWOTH)
        and found.st_uid in (0, os.geteuid())
    )


def _path_of(proof: str, url: str) -> Path:
    digest = hashlib.sha256(f"{len(proof)}:{proof}{url}".encode()).hexdigest()
    return FOLDER / f".alder-proof-{digest}"
