"""Decides which files the pattern of a source's URL means, one folder at a time. Does no I/O."""

import glob
import re
from collections.abc import Iterable
from fnmatch import translate
from itertools import takewhile
from typing import Final
from urllib.parse import unquote

from tailer.sources.files.links import FILE_SCHEME

_ANY_DEPTH: Final = "**"
_PARTITIONS: Final = "//"
"""Matches ``key=value`` folders and the folders in them. No part of a path can have this text."""
_BOOKKEEPING: Final = re.compile(
    r"_(SUCCESS|temporary|tmp|SCRATCH|metadata|common_metadata|spark_metadata|started_|committed_"
    r"|impala_insert_staging|symlink_format_manifest|orc_acid_version|task_tmp|part-)"
    r"|__magic"
)
"""What Hadoop, Hive, Spark and Impala write beside the finished files of a job."""
_UNFINISHED: Final = ("._COPYING_", ".tmp", ".inprogress", ".pending", "_$folder$")
_UNION: Final = "HIVE_UNION_SUBDIR_"
States = frozenset[int]
"""The indexes of the pattern's parts that the next name of a path may match."""


def path_of(url: str) -> str:
    """The local path that a URL without options means. The URL of an object stays as it is."""
    return unquote(url.removeprefix(FILE_SCHEME)) if url.startswith(FILE_SCHEME) else url


def fixed_folder(url: str) -> str:
    """The part of a URL's path before the first wildcard, whether or not it is a file."""
    path = path_of(url)
    return Pattern(path, is_folder=False).folder if glob.has_magic(path) else path


class Pattern:
    """A path with wildcards. ``folder`` is the part before the first of them, and ends with "/".

    With ``is_folder``, the path means the files in that folder and in its Hive partitions. With
    ``is_growing``, it is for logs that are still being written: Hive's conventions don't apply.
    """

    def __init__(self, path: str, *, is_folder: bool, is_growing: bool = False) -> None:
        parts = [*path.removesuffix("/").split("/"), ""] if is_folder else path.split("/")
        fixed = parts[:-1]
        if not is_folder:
            fixed = list(takewhile(lambda part: not glob.has_magic(part), fixed))
        self.folder = "".join(f"{part}/" for part in fixed)
        if path.startswith("/"):
            self.folder = f"{self.folder.rstrip('/')}/"
        # Below the folder, "//" counts as "/", as in the path of a file.
        self._parts = [part for part in parts[len(fixed) :] if part]
        if not parts[-1]:
            self._parts += ["*"] if is_growing else [_PARTITIONS, "*"]
        elif parts[-1] == _ANY_DEPTH:
            self._parts.append("*")
        self._matches = [re.compile(translate(part)).match for part in self._parts]
        self._is_growing = is_growing
        self.start = self._with_empty_matches([0])

    @property
    def means_all(self) -> bool:
        """True if the pattern chooses files at most by their suffix."""
        return all(re.fullmatch(r"//|\*\*|\*(\.[\w.]+)?", part) for part in self._parts)

    def means(self, path: str) -> bool:
        """Whether a listing would have a file with this path."""
        *folders, name = path.removeprefix(self.folder).split("/")
        states, parent = self.start, self.folder
        for folder in folders:
            states = self.enter(states, parent, folder) if folder else states
            parent += f"{folder}/"
        is_inside = path.startswith(self.folder) and ".." not in folders
        return is_inside and self.takes(states, parent, name)

    def enter(self, states: States, parent: str, name: str) -> States:
        """The states inside a subfolder of ``parent``; empty if no file in it can match."""
        following = []
        for index in states - {len(self._parts) - 1}:
            part = self._parts[index]
            # The value of a partition may end like the name of an unfinished file.
            if self._is_hidden(parent, f"{name}/" if "=" in name else name, part):
                continue
            if part == _ANY_DEPTH or (part == _PARTITIONS and self._is_of_table(parent, name)):
                following.append(index)
            elif self._matches[index](name):
                following.append(index + 1)
        return self._with_empty_matches(following)

    def takes(self, states: States, parent: str, name: str) -> bool:
        """Whether a file of the folder ``parent`` is meant."""
        return (
            len(self._parts) - 1 in states
            and self._matches[-1](name) is not None
            and not self._is_hidden(parent, name, self._parts[-1])
        )

    def _with_empty_matches(self, indexes: Iterable[int]) -> States:
        states = set(indexes)
        for index, part in enumerate(self._parts):
            if index in states and part in (_ANY_DEPTH, _PARTITIONS):
                states.add(index + 1)
        return frozenset(states)

    def _is_of_table(self, parent: str, name: str) -> bool:
        """True for a partition, for any folder inside one, and for a part of Hive's UNION ALL."""
        return "=" in parent[len(self.folder) :] + name or name.startswith(_UNION)

    def _is_hidden(self, parent: str, name: str, part: str) -> bool:
        """True for a name that only a part which spells out its beginning or end can match."""
        if name.startswith(".") and name.strip("."):
            return not part.startswith(".")
        if self._is_growing:
            return False
        if name.endswith(_UNFINISHED) and not part.endswith(_UNFINISHED):
            return True
        if not name.startswith("_") or part.startswith("_") or "=" in name:
            return False
        # Hive skips every such name. Elsewhere, people give it to ordinary files too.
        return "=" in parent[len(self.folder) :] or _BOOKKEEPING.match(name) is not None
