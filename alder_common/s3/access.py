"""Access to S3-compatible stores, for backups, the shared catalog and file sources.

Endpoint, region and credentials come from the environment, as for other AWS tools
(``AWS_ENDPOINT_URL``, ``AWS_REGION``, ``AWS_ACCESS_KEY_ID``, ``AWS_PROFILE``, ...), so they never
appear in a URL or in the catalog. Error messages keep only the error code from the body of a
response, because the rest of the body may repeat the credentials.
"""

import errno
import os
import re
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from typing import Any, Final

from obstore.exceptions import BaseError, PreconditionError
from obstore.store import S3Store

from alder.common_errors import unavailable
from alder_common.s3 import aws

_CODE: Final = re.compile(r"<Code>(\w+)</Code>")
_DURATION: Final = re.compile(r" in [0-9.]+[a-zµ]*s\b")
_CHECKSUM_HEADER: Final = re.compile(r"content-?md5|x-amz-checksum", re.IGNORECASE)
_ROLE_PATH: Final = "/latest/api/token"
"""The path that obstore requests to get IAM role credentials, if no credentials are configured."""
_CREDENTIALS_CACHED: Final = timedelta(minutes=6)
"""botocore renews temporary credentials at least ten minutes before they expire."""
_PROFILE_SETTINGS: Final = {
    "region": ("region", ("AWS_REGION", "AWS_DEFAULT_REGION")),
    "endpoint_url": ("endpoint", ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT")),
}
"""For a setting of a profile: obstore's name for it, and the variables that override it."""


def open_s3(
    bucket: str,
    prefix: str,
    retries: int,
    retry_s: int = 180,
    checksums: bool = False,
    silence_s: float = 0.0,
) -> S3Store:
    """Creates an S3 client that retries a request at most ``retries`` times within ``retry_s``.

    With ``silence_s``, a request has no time limit, but fails after so long without an answer or
    without further bytes. Raises OSError if the profile can't be read.
    """
    config: dict[str, Any] = {}
    if os.environ.get("AWS_PROFILE"):
        config = {**_profile_settings(), "credential_provider": _credentials}
    if checksums:
        config["checksum_algorithm"] = "SHA256"
    if silence_s:
        # The argument `client_options` would discard variables such as AWS_ALLOW_HTTP.
        config |= {"timeout": timedelta(days=1), "read_timeout": timedelta(seconds=silence_s)}
    return S3Store(
        bucket,
        prefix=prefix or None,
        retry_config={"max_retries": retries, "retry_timeout": timedelta(seconds=retry_s)},
        disable_bulk_delete=True,  # Some stores don't support that request.
        **config,
    )


def profile_options() -> dict[str, str]:
    """The current settings and keys of ``AWS_PROFILE``, for another library with obstore's options.

    Empty without a profile. Raises OSError if the profile can't be read.
    """
    if not os.environ.get("AWS_PROFILE"):
        return {}
    keys = _credentials()
    keys["session_token"] = keys.pop("token")
    del keys["expires_at"]
    return {f"aws_{name}": value for name, value in (_profile_settings() | keys).items() if value}


def _profile_settings() -> dict[str, Any]:
    """obstore reads no profiles. As in other AWS tools, variables override the profile."""
    profile = aws.profile()
    return {
        option: profile[name]
        for name, (option, variables) in _PROFILE_SETTINGS.items()
        if name in profile and not any(map(os.environ.get, variables))
    }


def _credentials() -> dict[str, Any]:
    found = aws.credentials()
    return {
        "access_key_id": found.access_key,
        "secret_access_key": found.secret_key,
        "token": found.token,
        "expires_at": datetime.now(UTC) + _CREDENTIALS_CACHED,
    }


def demands_checksum(error: BaseError) -> bool:
    """True if an upload was rejected for lack of a checksum, as by a bucket with Object Lock.

    Checksums are sent only after that, because other stores reject an upload that has one.
    """
    return _CHECKSUM_HEADER.search(str(error)) is not None


def lacks_conditions(error: BaseError) -> bool:
    """True if a conditional write was rejected because the store has no such writes."""
    return "501 Not Implemented" in str(error).partition("\n")[0]


def is_throttled(error: BaseError) -> bool:
    """True if the store rejected a request, without any effect, because it gets too many."""
    return "429 Too Many Requests" in str(error).partition("\n")[0]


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
            "AWS_SECRET_ACCESS_KEY (or AWS_PROFILE) in the environment of this process"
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
