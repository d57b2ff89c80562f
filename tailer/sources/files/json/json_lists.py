"""Finds the events of a file that keeps them in a list, such as ``{"Records": [...]}``."""

import re
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

import numpy as np
import orjson

from alder.catalog import paths
from tailer.sources.files.json.json_structure import STEPS, Structure

_KEY: Final = re.compile(rb'[{,]\s*("(?:[^"\\]|\\.)*")\s*:\s*\Z')
_KEPT_BYTES: Final = 1_024
"""How much text before a bracket is searched for its key, or kept of an object without the list."""
_FIRST_ELEMENT: Final = re.compile(rb"\[\s*\{")
_LIST_SHARE_MIN: Final = 0.5
_DEPTH_MAX: Final = 3


class NoList(NamedTuple):
    """The start of a document that lacks the list."""

    text: bytes


class Lists:
    """Removes all but the list at ``keys`` from each document, as the text arrives in blocks.

    Line feeds and the text between documents are kept, so that errors can still be reported.
    """

    def __init__(self, keys: Sequence[str]) -> None:
        self._keys = list(keys)
        self._structure = Structure()
        self._path: list[str | None] = []
        """The key of each open bracket, up to the depth of the list."""
        self._depth = 0
        self._before = b""
        self._start = b""
        self._in_list = self._has_list = False

    @property
    def is_complete(self) -> bool:
        """False if the text so far ends inside a document."""
        return not self._depth

    def add(self, block: bytes) -> Iterator[bytes | NoList]:
        """Yields what remains of the next block."""
        places, marks = self._structure.brackets(np.frombuffer(block, np.uint8))
        steps = STEPS[marks]
        depths = self._depth + np.cumsum(steps)
        outer = np.flatnonzero(np.where(steps > 0, depths, depths + 1) <= len(self._keys) + 1)
        self._depth = int(depths[-1]) if len(depths) else self._depth
        text, done, kept = self._before + block, len(self._before), []
        for at, step in zip((places[outer] + done).tolist(), steps[outer].tolist(), strict=True):
            if step < 0 and not self._path:
                continue  # The reader of documents reports it.
            end = at if step > 0 else at + 1
            kept.append(self._remainder(text[done:end]))
            done = end
            if step > 0:
                self._open(text[max(at - _KEPT_BYTES, 0) : at], text[at : at + 1])
                continue
            self._in_list = False
            self._path.pop()
            if not self._path and not self._has_list:
                yield from (b"".join(kept), NoList(self._start))
                kept = []
        yield b"".join([*kept, self._remainder(text[done:])])
        self._before = text[-_KEPT_BYTES:]

    def _open(self, before: bytes, bracket: bytes) -> None:
        if not self._path:
            self._start, self._has_list = b"", False
        self._path.append(_key(before) if self._path else None)
        self._in_list = bracket == b"[" and self._path[1:] == self._keys
        self._has_list |= self._in_list

    def _remainder(self, text: bytes) -> bytes:
        if self._in_list or not self._path:
            return text
        self._start += text[: _KEPT_BYTES - len(self._start)]
        return b"\n" * text.count(b"\n")


def list_path(head: bytes) -> str:
    """The path of a list of objects that makes up most of a text that begins with ``head``."""
    if not head.lstrip().startswith(b"{"):
        return ""
    places, marks = Structure().brackets(np.frombuffer(head, np.uint8))
    steps = STEPS[marks]
    depths = np.cumsum(steps)
    keys = []
    # At each depth, at most one value can be that large.
    for depth in range(2, _DEPTH_MAX + 2):
        begins = places[(depths == depth) & (steps > 0)]
        ends = np.append(places[(depths == depth - 1) & (steps < 0)], len(head))[: len(begins)]
        large = begins[: len(ends)][ends - begins[: len(ends)] > _LIST_SHARE_MIN * len(head)]
        if not len(large) or (key := _key(head[: large[0]][-_KEPT_BYTES:])) is None:
            break
        keys.append(key)
        if _FIRST_ELEMENT.match(head, large[0]):
            return paths.join(keys)
    return ""


def _key(before: bytes) -> str | None:
    found = _KEY.search(before)
    try:
        return orjson.loads(found[1]) if found else None
    except orjson.JSONDecodeError:
        return None
