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
from pathlib import PurePath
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
        url = FileUrl.parse(self.url)
        path = unquote(url.pattern.removeprefix(FILE_SCHEME))
        *parents, name = path.split("/")
        fixed = list(itertools.takewhile(lambda part: not glob.has_magic(part), parents))
        folder = os.path.realpath("/".join([*fixed, ""]))
        # The last name is never resolved, because the folder's writers can replace it with a link.
        if fixed == parents and os.path.isdir(named := os.path.join(folder, name)):
            folder = os.path.normpath(named)
        folders = [
            os.path.join(one, "") for one in (folder, *map(os.path.realpath, url.link_targets))
        ]
        limits = tuple(os.path.join(one, "") for one in self.within or ["/"])
        return tuple(one for one in folders if one.startswith(limits))

    def open(self, path: str, flags: int) -> int:
        """Opens a file, and returns its descriptor. Raises OSError."""
        if not self.is_enforced:
            return os.open(path, flags)
        real = PurePath(os.path.realpath(path))
        if not str(real).startswith(self.allowed_folders()):
            raise OSError(errno.EACCES, "a link leads out of the source's folder", path)
        # A part of the path may have been replaced with a link since the check.
        folder = os.open(real.root, _FOLDER_FLAGS)
        try:
            for part in real.parts[1:-1]:
                outer, folder = folder, os.open(part, _FOLDER_FLAGS, dir_fd=folder)
                os.close(outer)
            return os.open(real.name, flags | os.O_NOFOLLOW, dir_fd=folder)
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


ANY_LINKS: Final = Links()
