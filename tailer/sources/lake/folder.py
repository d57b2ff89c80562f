"""Opens the files of a table, and no others.

Whoever may write to a table decides which paths its metadata names. The server reads with its own
privileges, so such a path must not lead to other data.
"""

import errno
import os
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from urllib.parse import quote, urlencode

import pyarrow as pa

from tailer.sources.files.links import FILE_SCHEME, Links
from tailer.sources.files.s3.objects import S3_SCHEME, list_objects, split_url
from tailer.sources.files.storage import StoredFile, stored_file


def plain_path(location: str) -> str:
    """A path or an S3 URL, for the ways in which Hadoop and the libraries write them."""
    scheme, _, rest = location.partition(":")
    if scheme == "file":
        return "/" + rest.lstrip("/")
    return f"s3:{rest}" if scheme in ("s3a", "s3n") else location


class Folder:
    """The root folder of a table, on disk or in S3. Methods raise OSError."""

    def __init__(self, root: str, others: tuple[str, ...], links: Links) -> None:
        """``others`` may have files too. If ``links`` are enforced, none may lead anywhere else."""
        self.root = root
        self._allowed = tuple(f"{one}/" for one in (root, *others))
        local = [one for one in (root, *others) if one.startswith("/")] or ["/dev/null"]
        url = f"{FILE_SCHEME}{quote(local[0])}?{urlencode({'links': ','.join(local[1:])})}"
        self._links = replace(links, url=url)

    def checked(self, path: str) -> str:
        """Returns a path unchanged, unless it is outside of the allowed folders."""
        if not path.startswith(self._allowed) or ".." in path.split("/"):
            raise OSError(
                errno.EACCES,
                f"it names the file {path!r}, which is outside of its folder; if you trust its "
                "writers, add the source with the option links=FOLDER",
            )
        return path

    def file(self, path: str) -> StoredFile:
        """The current version of a file of the table."""
        self.checked(path)
        identity = stored_file(path).identity() if path.startswith(S3_SCHEME) else ""
        return stored_file(path, identity, self._links)

    def open(self, path: str) -> pa.NativeFile:
        """Opens a file of the table."""
        return self.file(path).open()

    def identity(self, name: str) -> str:
        """The size and modification time of a file below the root; empty if there is none."""
        with suppress(FileNotFoundError):
            return stored_file(f"{self.root}/{name}").identity()
        return ""

    def listed(self, name: str, suffix: str) -> Iterator[tuple[str, str]]:
        """The name and identity of each file with a suffix in a folder below the root."""
        if self.root.startswith(S3_SCHEME):
            bucket, prefix = split_url(f"{self.root}/{name}/")
            for key, identity in list_objects(bucket, prefix):
                if key.endswith(suffix):
                    yield key.removeprefix(prefix), identity
            return
        for one in os.listdir(f"{self.root}/{name}"):
            if one.endswith(suffix) and (identity := self.identity(f"{name}/{one}")):
                yield one, identity

    def check_links(self, name: str) -> None:
        """Checks a file or a folder below the root, which a library will open by itself."""
        if not (self._links.is_enforced and self.root.startswith("/")):
            return
        paths = [f"{self.root}/{name}"]
        with suppress(NotADirectoryError), os.scandir(paths[0]) as entries:
            paths += [one.path for one in entries if one.is_symlink()]
        for path in paths:
            os.close(self._links.open(path, os.O_RDONLY | os.O_NONBLOCK))
