"""The string that identifies one version of an S3 object: ``size:mtime_ns:ETag``."""

from datetime import datetime


def object_identity(size: int, modified: datetime, tag: str | None) -> str:
    """Builds an object's identity from the metadata that the store returns."""
    return f"{size}:{round(modified.timestamp() * 1_000_000) * 1_000}:{tag or ''}"


def is_empty(identity: str) -> bool:
    """True for an empty object, such as the folder markers that some tools write."""
    return identity.startswith("0:")


def same_version(one: str, other: str) -> bool:
    """Whether two identity strings, of S3 objects or of local files, refer to the same bytes.

    Objects are compared by size and ETag. Their modification times are unreliable: many stores
    return milliseconds in listings, but whole seconds for HEAD.
    """
    if one == other or min(one.count(":"), other.count(":")) < 2:
        return one == other
    (size, time_ns, tag), (other_size, other_ns, other_tag) = one.split(":", 2), other.split(":", 2)
    if tag and other_tag:
        return size == other_size and tag.strip('"') == other_tag.strip('"')
    return size == other_size and abs(int(time_ns) - int(other_ns)) < 1_000_000_000
