"""Finds AWS credentials as the AWS command line does: in variables, profiles or the machine's role.

botocore is imported only when it is needed, because the import is slow.
"""

import errno
import functools
import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any, Final

_LOCK = threading.Lock()
_FILES: Final = {
    "AWS_SHARED_CREDENTIALS_FILE": "~/.aws/credentials",
    "AWS_CONFIG_FILE": "~/.aws/config",
}


def credentials() -> Any:
    """Returns botocore's ``ReadOnlyCredentials``, renewed if they expire soon. Raises OSError."""
    with _using_session() as session:
        if (found := session.get_credentials()) is not None:
            return found.get_frozen_credentials()
    raise OSError(
        errno.EACCES,
        "there are no AWS credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or "
        "AWS_PROFILE, or give the machine a role",
    )


def profile() -> dict[str, Any]:
    """Returns the settings of the current profile. Raises OSError."""
    with _using_session() as session:
        return dict(session.get_scoped_config())


def files_version() -> object:
    """A value that changes when an agent renews the keys in the files of a profile."""
    if not os.environ.get("AWS_PROFILE"):
        return None
    found = []
    for variable, default in _FILES.items():
        with suppress(OSError):
            status = os.stat(os.path.expanduser(os.environ.get(variable) or default))
            found.append((status.st_ino, status.st_mtime_ns, status.st_size))
    return tuple(found)


@contextmanager
def _using_session() -> Iterator[Any]:
    from botocore.exceptions import BotoCoreError, ClientError

    try:
        with _LOCK:  # A session is not thread-safe.
            yield _session(files_version())
    except (BotoCoreError, ClientError) as error:
        _session.cache_clear()  # The next attempt reads the files again.
        message = f"the AWS credentials can't be loaded ({error}); check AWS_PROFILE and ~/.aws"
        raise OSError(errno.EACCES, message) from error


@functools.lru_cache(1)
def _session(version: object) -> Any:
    import botocore.session

    return botocore.session.Session()
