"""Opens the shared store (S3 or etcd) at the URL in the controller's ``catalog`` setting."""

import re
from typing import Final

from alder.common_errors import invalid
from alder.config import is_address
from controller.election.etcd import EtcdSharedStore
from controller.election.s3 import S3SharedStore
from controller.election.shared_store import SharedStore

_URL: Final = re.compile(r"(s3|etcd)://([\w.,:\[\]-]+)((?:/[\w.=-]+)*)/?", re.ASCII)


def store_at(url: str, timeout_s: float) -> SharedStore:
    """Opens an S3 or etcd store. ``timeout_s`` is the timeout of each call. Raises AlderError."""
    if found := _URL.fullmatch(url):
        scheme, place, prefix = found[1], found[2], found[3].removeprefix("/")
        if scheme == "s3" and not set(place) & set(",:[]"):
            return S3SharedStore(place, prefix, timeout_s)
        if scheme == "etcd" and all(map(is_address, place.split(","))):
            return EtcdSharedStore(place.split(","), prefix, timeout_s)
    # The error does not include the URL, because the URL may contain a password.
    raise invalid(
        "catalog must be s3://BUCKET/PREFIX or etcd://HOST:PORT,HOST:PORT/PREFIX, with a prefix of "
        "letters, digits and / . _ = -"
    )
