"""Makes an immutable, hard-linked copy of a RocksDB store while another process writes the store.

RocksDB's secondary instances fail once the writer removes a blob file, and its checkpoints pause
the writer. This copy needs no help from the writer. It has flushed data, and nothing from the
write-ahead log.

Data files never change, and RocksDB removes a data file only after recording the removal in its
manifest. So if the manifest is the same before and after linking, a full copy has every file that
the manifest lists. A partial copy gets a manifest of its own, and is complete if every file in that
manifest could be linked.
"""

import os
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

from alder_common.store.failures import FIRST_FILE
from alder_common.store.manifest import LiveFiles, UnknownFormatError
from alder_common.store.opening import LOCK_FILE, open_manifest

ATTEMPTS: Final = 20


class _Version(NamedTuple):
    """Identifies the content of a manifest, which only grows."""

    fingerprint: int | None
    """Differs between stores, although they may reuse file names and inode numbers.

    It is the ctime of the lock file, or None for a store that has never been opened.
    """
    name: str
    inode: int
    size_bytes: int

    def continues(self, earlier: _Version) -> bool:
        """True if this is the same manifest file as ``earlier``, possibly with more records."""
        return self.size_bytes >= earlier.size_bytes and earlier == self._replace(
            size_bytes=earlier.size_bytes
        )


class StoreFiles:
    """Makes partial copies of a store, at a cost that does not depend on the rest of the store.

    It remembers the store's list of files, and reads only the new records of the manifest. The
    first partial copy, and the first after the store was reopened, reads the whole manifest. It
    keeps no file open. Not thread-safe.
    """

    def __init__(self, source: Path) -> None:
        self._source = source
        self._files = LiveFiles()
        self._version: _Version | None = None

    def link(self, target: Path, starts: Mapping[str, bytes]) -> None:
        """Links the files for the keys of each column family from its start key on.

        ``target`` is an empty directory on the same file system. Open it read-only, with only these
        families. Never read lower keys: they may be missing or have outdated values. Raises
        OSError.
        """
        # For whole families, parsing the manifest would take longer than linking the other files.
        if any(starts.values()):
            # In a full copy, RocksDB itself reads the manifest, and reports any damage.
            with suppress(UnknownFormatError):
                if self._link_part(target, starts):
                    return
        link_files(self._source, target)

    def _link_part(self, target: Path, starts: Mapping[str, bytes]) -> bool:
        """Returns False, and leaves ``target`` empty, if a full copy is needed."""
        for _ in range(ATTEMPTS):
            before = self._read_manifest()
            if before.fingerprint is None:
                return False
            names, manifest = self._files.select(starts)
            is_complete = _link_all(self._source, target, names)
            after = _current_version(self._source)
            if is_complete and after.fingerprint == before.fingerprint:
                _write_manifest(target, before.name, manifest)
                return True
            _clear(target)
            if after == before:
                return False  # A file is lost, because the manifest still lists it.
        return False

    def _read_manifest(self) -> _Version:
        fingerprint = _fingerprint(self._source)
        with open_manifest(self._source) as file:
            version = _version_of(fingerprint, file)
            if self._version is None or not version.continues(self._version):
                self._files = LiveFiles()
            self._version = version
            file.seek(self._files.offset)
            self._files.read(file.read(version.size_bytes - self._files.offset))
        return version


def link_files(source: Path, target: Path) -> None:
    """Links a store's files into an empty directory on the same file system. Raises OSError."""
    seen: set[str] = set()
    earlier: _Version | None = None
    for _ in range(ATTEMPTS):
        fingerprint = _fingerprint(source)
        with open_manifest(source) as file:
            before = _version_of(fingerprint, file)
            # Another store has other files under the same names. So may a reopened store, which
            # reuses the numbers of files that were unfinished when it crashed.
            if earlier is not None and not before.continues(earlier):
                _clear(target)
                seen.clear()
            earlier = before
            names = [
                name
                for name in os.listdir(source)
                if name not in seen and name.endswith((".sst", ".blob"))
            ]
            _link_all(source, target, names)
            seen.update(names)
            if _current_version(source) == before:
                _write_manifest(target, before.name, file.read(before.size_bytes))
                return
    raise OSError(f"can't link the files of {source}: they changed during every attempt")


def _link_all(source: Path, target: Path, names: Iterable[str]) -> bool:
    """Links those of the files that exist. Returns True if all of them exist."""
    is_complete = True
    for name in names:
        try:
            # Building two Path objects would take about as long as linking the file.
            os.link(f"{source}/{name}", f"{target}/{name}")
        except FileNotFoundError:
            is_complete = False
    return is_complete


def _clear(target: Path) -> None:
    for file in target.iterdir():
        file.unlink()


def _write_manifest(target: Path, name: str, manifest: bytes) -> None:
    (target / name).write_bytes(manifest)
    (target / FIRST_FILE).write_text(f"{name}\n")


def _current_version(store: Path) -> _Version:
    with open_manifest(store) as file:
        return _version_of(_fingerprint(store), file)


def _version_of(fingerprint: int | None, manifest: BinaryIO) -> _Version:
    found = os.fstat(manifest.fileno())
    return _Version(fingerprint, Path(manifest.name).name, found.st_ino, found.st_size)


def _fingerprint(store: Path) -> int | None:
    try:
        return (store / LOCK_FILE).stat().st_ctime_ns
    except FileNotFoundError:
        return None
