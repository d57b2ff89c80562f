"""Keeps a source from following symbolic links out of its folder.

The server reads files with its own privileges. Whoever may write to a source's folder could
otherwise link to any file that the server can read, and then query it.
"""

import errno
import glob
import itertools
import os
from collections.abc import Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import Final
from urllib.parse import unquote

from alder.catalog.file_url import FileUrl
from alder.catalog.sources import Source

FILE_SCHEME: Final = "file://"
_FOLDER_FLAGS: Final = getattr(os, "O_PATH", os.O_RDONLY) | os.O_DIRECTORY | os.O_NOFOLLOW


@dataclass(frozen=True, slots=True)
class Links:
    """Where the links of a source may lead. Without ``is_enforced``, they may lead anywhere.

    If ``within`` has folders, the source's own folders count only while they are inside these.
    """

    url: str = ""
    is_enforced: bool = False
    within: tuple[str, ...] = ()

    @classmethod
    def of(cls, source: Source) -> Links:
        """The rule for a file source."""
        return cls(source.url, source.url.startswith(FILE_SCHEME), source.within)

    def allowed_folders(self) -> tuple[str, ...]:
        """The real paths of the source's folder and of the option ``links``, each ending in /."""
        fixed, name, targets = _parts_of(self.url)
        folder = os.path.realpath(fixed)
        # The last name is never resolved, because the folder's writers can replace it with a link.
        if name is not None and os.path.isdir(named := os.path.join(folder, name)):
            folder = os.path.normpath(named)
        folders = [os.path.join(one, "") for one in (folder, *map(os.path.realpath, targets))]
        limits = tuple(os.path.join(one, "") for one in self.within or ["/"])
        return tuple(one for one in folders if one.startswith(limits))

    def open(self, path: str, flags: int) -> int:
        """Opens a file, and returns its descriptor. Raises OSError."""
        if not self.is_enforced:
            return os.open(path, flags)
        if not (real := os.path.realpath(path)).startswith(self.allowed_folders()):
            raise OSError(errno.EACCES, "a link leads out of the source's folder", path)
        # A part of the path may have been replaced with a link since the check.
        *parents, name = real[1:].split("/")
        folder = os.open("/", _FOLDER_FLAGS)
        try:
            for part in parents:
                outer, folder = folder, os.open(part, _FOLDER_FLAGS, dir_fd=folder)
                os.close(outer)
            return os.open(name, flags | os.O_NOFOLLOW, dir_fd=folder)
        finally:
            os.close(folder)

    def warning(self, outside: Sequence[str]) -> str:
        """Describes the files that links lead to outside of the allowed folders; empty for none."""
        if not outside:
            return ""
        more = f" (and {len(outside) - 1:,} more)" if outside[1:] else ""
        return (
            f"a link makes {min(outside)!r}{more} lead out of the source's folder, so it is "
            "skipped; remove the link, or add the source again, with the option links=FOLDER for "
            "each target that you trust"
        )


@lru_cache(maxsize=256)
def _parts_of(url: str) -> tuple[str, str | None, list[str]]:
    """The folder before any wildcard, the last name if it follows directly, and ``links``."""
    parsed = FileUrl.parse(url)
    *parents, name = unquote(parsed.pattern.removeprefix(FILE_SCHEME)).split("/")
    fixed = list(itertools.takewhile(lambda part: not glob.has_magic(part), parents))
    return "/".join([*fixed, ""]), name if fixed == parents else None, parsed.link_targets


ANY_LINKS: Final = Links()
