"""Lists the files that match a source's URL, on this machine or in an S3-compatible store.

A listing examines a bounded number of files, and reports whether there are more.
"""

import glob
import itertools
import os
import stat
import time
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cache
from typing import Final

from alder.catalog.file_url import FileUrl
from alder_common.file_identity import identity_of
from tailer.sources.files.links import Links
from tailer.sources.files.pattern import Pattern, States, path_of
from tailer.sources.files.s3.identity import is_empty
from tailer.sources.files.s3.objects import S3_SCHEME, StoredObject, list_objects, split_url
from tailer.sources.files.tables import Table, Tables, is_marker

_RESCAN_S_PER_FILE: Final = 0.001
"""Unchanged folders are scanned this rarely, which takes about a hundredth of a core."""
_QUIET_NS: Final = 3_000_000_000
"""A folder with a newer change is always scanned again, because file times can be coarse."""


@dataclass(frozen=True, slots=True)
class Listing:
    """The files found for a URL: each file's identity (size and modification time), by name.

    ``is_cut`` is true if the listing stopped at its limit, so that more files may exist.
    ``warning`` describes the links that lead out of the source's folder. ``pattern`` is None if the
    URL names a single file. ``markers`` has the subfolders that may belong to a table. ``failure``
    says why a local file or folder that exists was left out. ``touched_us`` has the time of the
    last change of each local file whose modification time does not show that change.
    """

    files: dict[str, str]
    is_cut: bool = False
    warning: str = ""
    pattern: Pattern | None = field(default=None, compare=False)
    markers: frozenset[str] = frozenset()
    failure: str = ""
    touched_us: dict[str, int] = field(default_factory=dict, compare=False)

    def tables(self) -> Tables | None:
        """Finds the tables that the files belong to; None if the URL names a single file."""
        return Tables(self.pattern.folder, self.markers) if self.pattern else None

    def means(self, table: Table) -> bool:
        """True if the URL asks for all the data of a table that can be read as one."""
        folders = table.folder, f"{table.folder}data/"
        pattern = self.pattern
        return bool(
            table.has_reader and pattern and pattern.means_all and pattern.folder in folders
        )


@dataclass(slots=True)
class _Folder:
    """What a scan found in a local folder. It is reused while the folder's time is ``time_ns``."""

    scanned_s: float
    time_ns: int | None = None
    files: dict[str, str] = field(default_factory=dict)
    touched_us: dict[str, int] = field(default_factory=dict)
    subfolders: list[tuple[str, States]] = field(default_factory=list)
    markers: list[str] = field(default_factory=list)
    outside: list[str] = field(default_factory=list)
    failure: str = ""


def list_files(
    url: str, looked_at_max: int, links: Links | None = None, *, is_growing: bool = False
) -> Listing:
    """Lists once, sorted by name; see :class:`Lister`."""
    listing = Lister(url, looked_at_max, links, is_growing=is_growing).list()
    return replace(listing, files=dict(sorted(listing.files.items())))


class Lister:
    """Lists the files that a URL matches (:class:`Pattern`), again and again.

    If ``links`` are enforced, files outside of the allowed folders are left out.
    """

    def __init__(
        self, url: str, looked_at_max: int, links: Links | None = None, *, is_growing: bool = False
    ) -> None:
        self._url = FileUrl.parse(url).pattern
        self._looked_at_max = looked_at_max
        self._links = links or Links(url)
        self._is_growing = is_growing
        self._folders: dict[str, _Folder] = {}
        self._reuse_s = 0.0

    def list(self) -> Listing:
        """Raises OSError if the store does not respond."""
        return self._objects() if self._url.startswith(S3_SCHEME) else self._local()

    def _local(self) -> Listing:
        path = path_of(self._url)
        is_folder = os.path.isdir(path)
        if not is_folder and not glob.has_magic(path):
            alone = _Folder(0.0)
            self._add(alone, path, "", self._links.allowed_folders())
            warning = self._links.warning(alone.outside)
            return Listing(alone.files, warning=warning, touched_us=alone.touched_us)
        pattern = Pattern(path, is_folder=is_folder, is_growing=self._is_growing)
        files, folders = dict[str, str](), dict[str, _Folder]()
        for name, folder in self._walk(pattern):
            folders[name] = folder
            files |= folder.files
            if len(files) > self._looked_at_max:
                break
        self._folders, self._reuse_s = folders, len(files) * _RESCAN_S_PER_FILE
        if is_cut := len(files) > self._looked_at_max:
            files = dict(itertools.islice(files.items(), self._looked_at_max))
        outside = [name for folder in folders.values() for name in folder.outside]
        markers = frozenset(name for folder in folders.values() for name in folder.markers)
        failure = max((folder.failure for folder in folders.values()), default="")
        touched_us = {name: at for one in folders.values() for name, at in one.touched_us.items()}
        warning = self._links.warning(outside)
        return Listing(files, is_cut, warning, pattern, markers, failure, touched_us)

    def _walk(self, pattern: Pattern) -> Iterator[tuple[str, _Folder]]:
        waiting = [(pattern.folder, pattern.start)]
        allowed, now_s = self._links.allowed_folders(), time.monotonic()
        while waiting:
            name, states = waiting.pop()
            known = self._folders.get(name)
            try:
                time_ns = os.stat(name).st_mtime_ns
                if not known or known.time_ns != time_ns or now_s > known.scanned_s + self._reuse_s:
                    known = self._scan(name, time_ns, pattern, states, allowed)
            except OSError as error:
                known = _Folder(now_s, failure=_failure(name, error))
            yield name, known
            waiting += known.subfolders

    def _scan(
        self, name: str, time_ns: int, pattern: Pattern, states: States, allowed: tuple[str, ...]
    ) -> _Folder:
        folder, newest_ns = _Folder(time.monotonic()), time_ns
        quiet_ns, real = time.time_ns() - _QUIET_NS, os.path.realpath(name) + "/"
        with os.scandir(name) as entries:
            for entry in entries:
                # A broken link may lead to a folder on a disk that is not mounted.
                is_broken = entry.is_symlink() and not os.path.exists(entry.path)
                if not _is_folder(entry):
                    if pattern.takes(states, name, entry.name):
                        newest_ns = max(newest_ns, self._add(folder, entry.path, real, allowed))
                    if not is_broken:
                        continue
                if is_marker(entry.name):
                    folder.markers.append(f"{entry.path}/")
                if inside := pattern.enter(states, name, entry.name):
                    folder.subfolders.append((f"{entry.path}/", inside))
        folder.time_ns = time_ns if newest_ns < quiet_ns and not folder.failure else None
        return folder

    def _add(self, folder: _Folder, name: str, real_folder: str, allowed: tuple[str, ...]) -> int:
        """Adds a regular file that may be read, and returns its modification time."""
        try:
            status, real = os.lstat(name), real_folder
            if stat.S_ISLNK(status.st_mode) or not real:
                status, real = os.stat(name), os.path.realpath(name)
        except OSError as error:
            folder.failure = folder.failure or _failure(name, error)
            return 0
        is_read = stat.S_ISREG(status.st_mode)
        if is_read and not real.startswith(allowed):
            folder.outside.append(name)
            return status.st_mtime_ns
        if is_read:
            folder.files[name] = identity_of(status)
            if status.st_ctime_ns != status.st_mtime_ns:
                folder.touched_us[name] = status.st_ctime_ns // 1_000
        return status.st_mtime_ns

    def _objects(self) -> Listing:
        """Ignores objects without content, which have no rows and are usually folder markers."""
        url = self._url
        is_folder = not glob.has_magic(url)
        if is_folder and not url.endswith("/"):
            with suppress(FileNotFoundError):
                if not is_empty(identity := StoredObject(url).identity()):
                    return Listing({url: identity})
        pattern = Pattern(url, is_folder=is_folder)
        files, markers = dict[str, str](), set[str]()

        @cache
        def states_in(folder: str) -> States:
            if folder == pattern.folder:
                return pattern.start
            parent, _, name = folder[:-1].rpartition("/")
            if is_marker(name):
                markers.add(folder)
            states = states_in(f"{parent}/")
            return pattern.enter(states, f"{parent}/", name) if name else states

        bucket, prefix = split_url(pattern.folder)
        objects = list_objects(bucket, prefix)
        for key, identity in itertools.islice(objects, self._looked_at_max):
            name = f"{S3_SCHEME}{bucket}/{key}"
            folder, _, last = name.rpartition("/")
            if not name.startswith(pattern.folder):  # The marker of the folder itself.
                continue
            if pattern.takes(states_in(f"{folder}/"), folder, last) and not is_empty(identity):
                files[name] = identity
        return Listing(files, next(objects, None) is not None, "", pattern, frozenset(markers))


def _failure(name: str, error: OSError) -> str:
    is_absent = isinstance(error, FileNotFoundError | NotADirectoryError)
    is_absent &= not os.path.islink(name.removesuffix("/"))
    return "" if is_absent else f"{name} can't be listed: {error.strerror or error}"


def _is_folder(entry: os.DirEntry[str]) -> bool:
    with suppress(OSError):  # For example, a loop of links.
        return entry.is_dir()
    return False
