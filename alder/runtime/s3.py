"""Access to S3-compatible stores, for backups, the shared catalog and file sources.

Endpoint, region and credentials come from the environment, as for other AWS tools
(``AWS_ENDPOINT_URL``, ``AWS_REGION``, ``AWS_ACCESS_KEY_ID``, ...), so they never appear in a URL or
in the catalog. Error messages keep only the error code from the body of a response, because the
rest of the body may repeat the credentials.
"""

import errno
import re
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import timedelta
from typing import Any, Final

from obstore.exceptions import BaseError, PreconditionError
from obstore.store import S3Store

from alder.common_errors import unavailable

_CODE: Final = re.compile(r"<Code>(\w+)</Code>")
_DURATION: Final = re.compile(r" in [0-9.]+[a-zµ]*s\b")
_ROLE_PATH: Final = "/latest/api/token"
"""The path that obstore requests to get IAM role credentials, if no credentials are configured."""


def open_s3(bucket: str, prefix: str, retries: int, retry_s: int = 180, **config: Any) -> S3Store:
    """Creates an S3 client that retries a request at most ``retries`` times within ``retry_s``."""
    return S3Store(
        bucket,
        prefix=prefix or None,
        retry_config={"max_retries": retries, "retry_timeout": timedelta(seconds=retry_s)},
        **config,
    )


@contextmanager
def as_unavailable(url: str, *also: type[Exception]) -> Iterator[None]:
    """Converts errors of the S3 library (obstore) to AlderError(UNAVAILABLE).

    Exceptions of the types in the argument ``also`` are converted too.
    """
    converted: tuple[type[Exception], ...] = (BaseError, ValueError, *also)
    try:
        yield
    except converted as error:
        code = _CODE.search(str(error))
        cause = code[1] if code else str(error).partition("\n")[0]
        raise unavailable(
            f"{url} can't be used ({cause}); check that the bucket exists, and check "
            "AWS_ENDPOINT_URL, AWS_ALLOW_HTTP, AWS_REGION, AWS_ACCESS_KEY_ID and "
            "AWS_SECRET_ACCESS_KEY in the environment of this process"
        ) from error


@contextmanager
def as_os_error() -> Iterator[None]:
    """Converts obstore's errors to OSErrors with an errno, like those of reading a local file.

    Durations are removed from the message, so that a repeated error has the same text.
    """
    try:
        yield
    except FileNotFoundError as error:
        raise FileNotFoundError(errno.ENOENT, "there is no such object") from error
    except (BaseError, OSError) as error:
        summary, _, body = str(error).partition("\n")[0].partition(": <")
        if _ROLE_PATH in summary:
            raise PermissionError(
                errno.EACCES,
                "there are no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY for the "
                "tailer, or AWS_SKIP_SIGNATURE=true for public objects",
            ) from error
        code = _CODE.search(body)
        number = errno.ESTALE if isinstance(error, PreconditionError) else errno.EIO
        message = _DURATION.sub("", summary) + (f" ({code[1]})" if code else "")
        raise OSError(number, message) from error
