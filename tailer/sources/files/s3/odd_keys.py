"""Reads S3 objects whose keys are not valid paths, such as ``events//a.json``.

S3 allows such keys, but the obstore library can't address them, and fails on a listing page that
contains one. botocore handles them, but it is slower to import and to list with, so it is used only
for these keys.
"""

import errno
import functools
import os
import re
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

from tailer.sources.files.s3.identity import object_identity

_ODD: Final = re.compile(r"(\A|/)\.{0,2}(/|\Z)|[\x00-\x1f\x7f]")
_ERRNOS: Final = {404: errno.ENOENT, 412: errno.ESTALE}


def is_odd(key: str) -> bool:
    """True if a part of the key is empty, ``.`` or ``..``, or has a control character."""
    return _ODD.search(key) is not None


def identity(bucket: str, key: str) -> str:
    """Returns ``size:mtime_ns:ETag`` of the object's newest version. Raises OSError."""
    with _os_errors():
        found = _client(bucket).head_object(Bucket=bucket, Key=key)
    return object_identity(found["ContentLength"], found["LastModified"], found.get("ETag"))


def read(bucket: str, key: str, tag: str, begin: int, end: int) -> bytes:
    """Reads a byte range of the object's version that has this ETag.

    Raises OSError. Its errno is ESTALE if the object was replaced.
    """
    wanted = {"Range": f"bytes={begin}-{end - 1}"} | ({"IfMatch": tag} if tag else {})
    with _os_errors():
        return bytes(_client(bucket).get_object(Bucket=bucket, Key=key, **wanted)["Body"].read())


def list_after(bucket: str, prefix: str, after: str) -> Iterator[tuple[str, str]]:
    """Yields the key and identity (size, time and ETag) of each object with this key prefix.

    The listing starts after the key given in ``after``. Raises OSError.
    """
    start = {"StartAfter": after} if after else {}
    with _os_errors():
        pages = _client(bucket).get_paginator("list_objects_v2")
        for page in pages.paginate(Bucket=bucket, Prefix=prefix, **start):
            for one in page.get("Contents", ()):
                yield one["Key"], object_identity(one["Size"], one["LastModified"], one.get("ETag"))


@functools.cache
def _client(bucket: str) -> Any:
    """A botocore client configured from the same environment variables as obstore."""
    import botocore.config
    import botocore.session

    names = ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT")
    endpoint = next(filter(None, map(os.environ.get, names)), None)
    if endpoint and endpoint.startswith("http:") and not _is_on("AWS_ALLOW_HTTP"):
        raise OSError(errno.EACCES, f"the endpoint of {bucket} has no TLS; set AWS_ALLOW_HTTP=true")
    config = botocore.config.Config(
        signature_version=botocore.UNSIGNED if _is_on("AWS_SKIP_SIGNATURE") else None,
        connect_timeout=5,
        read_timeout=30,
        retries={"max_attempts": 2},
    )
    return botocore.session.Session().create_client(
        "s3", os.environ.get("AWS_REGION"), endpoint_url=endpoint, config=config
    )


def _is_on(variable: str) -> bool:
    return os.environ.get(variable, "").lower() in ("1", "true", "on", "yes", "y")


@contextmanager
def _os_errors() -> Iterator[None]:
    """Converts botocore errors to OSError.

    Only the store's error code is kept, because its message may reveal the caller's identity.
    """
    from botocore.exceptions import BotoCoreError, ClientError

    try:
        yield
    except ClientError as error:
        status = error.response["ResponseMetadata"]["HTTPStatusCode"]
        code = error.response.get("Error", {}).get("Code", status)
        raise OSError(
            _ERRNOS.get(status, errno.EIO), f"the object store returned {code}"
        ) from error
    except BotoCoreError as error:
        raise OSError(errno.EIO, str(error)) from error
