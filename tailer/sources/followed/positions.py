"""How far each file has been read, and which file is which after a rotation. No I/O of its own.

Rotation changes names, copying and compression change inodes, and inodes are reused. So a position
belongs to a *text*, which is recognised by checksums of its start and of the bytes last read. The
text itself is not stored, because ERASE could not remove it.
"""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Final, Protocol
from zlib import crc32

import orjson

from alder.common_errors import unsupported

HEAD_BYTES: Final = 4_096
TAIL_BYTES: Final = 1_024
_PREFIXES: Final = (32, 64, 128, 256, 512, 1_024, 2_048, HEAD_BYTES)
_VERSION: Final = 1


class Text(Protocol):
    """The uncompressed content of a file. ``name`` is the file's name without its folder."""

    name: str
    last_path: str
    inode: int

    @property
    def is_compressed(self) -> bool: ...

    def size(self) -> int: ...

    def read(self, offset: int, size: int) -> bytes: ...


@dataclass(frozen=True, eq=False)
class Position:
    """The first byte of a text that is not in the log, and the file that had the text last.

    ``format`` is the state of its log format. ``stamp`` is the size and modification time of a
    compressed file that is completely read, and so need not be decompressed again.
    """

    name: str
    inode: int
    offset: int = 0
    heads: Sequence[int] = ()
    tail: int = 0
    format: str = ""
    is_rotated: bool = False
    stamp: str = ""

    def at(self, offset: int, head: bytes, before: bytes) -> Position:
        """The position at ``offset``, given the start of the text and the bytes before there."""
        heads, tail = _checksums(head[:offset]), crc32(before[-TAIL_BYTES:])
        return replace(self, offset=offset, heads=heads, tail=tail)

    def in_file(self, text: Text) -> Position:
        """The position after its text has moved to this file."""
        is_rotated = self.is_rotated or text.name != self.name
        return replace(self, name=text.name, inode=text.inode, is_rotated=is_rotated)

    def is_in(self, text: Text) -> bool:
        """True if the text begins with what has been read."""
        if _checksums(text.read(0, min(self.offset, HEAD_BYTES))) != [*self.heads]:
            return False
        return crc32(tail_at(text, self.offset)) == self.tail


def tail_at(text: Text, offset: int) -> bytes:
    """The last bytes before an offset."""
    return text.read(max(offset - TAIL_BYTES, 0), min(offset, TAIL_BYTES))


def _checksums(head: bytes) -> list[int]:
    """Checksums of the first line and of several prefixes, by which a shorter copy is known too."""
    first = head[:HEAD_BYTES].partition(b"\n")[0]
    return [crc32(first), *(crc32(head[:n]) for n in _PREFIXES if n <= len(head))] if head else []


def relocated[T: Text](
    lost: Iterable[Position], texts: Iterable[T]
) -> dict[Position, tuple[T, Position]]:
    """Finds the texts of positions that have no file. Each text takes at most one position."""
    free = {text: _checksums(text.read(0, HEAD_BYTES)) for text in sorted(texts, key=_rank)}
    found: dict[Position, tuple[T, Position]] = {}
    longest_first = sorted(lost, key=lambda one: -one.offset)
    for rule in (_same_file, _same_text, _shorter_copy):
        for position in (one for one in longest_first if one not in found):
            for text, heads in free.items():
                is_alike = heads[: len(position.heads)] == position.heads[: len(heads)]
                if heads and is_alike and (moved := rule(position, text)):
                    found[position] = text, moved.in_file(text)
                    del free[text]
                    break
    return found


def _same_file(position: Position, text: Text) -> Position | None:
    """A compressed copy may get a freed inode, and must not be preferred to its original."""
    is_same = position.inode == text.inode and not text.is_compressed
    return _same_text(position, text) if is_same else None


def _same_text(position: Position, text: Text) -> Position | None:
    return position if position.is_in(text) else None


def _shorter_copy(position: Position, text: Text) -> Position | None:
    """A copy lacks the lines that were written, and perhaps read, just before the truncation."""
    is_derived = text.name.startswith(position.name.partition(".")[0])
    if not is_derived or len(text.name) <= len(position.name) or text.size() >= position.offset:
        return None
    return position.at(text.size(), text.read(0, HEAD_BYTES), tail_at(text, text.size()))


def originals[T: Text](unknown: Collection[T], known: Collection[T]) -> dict[T, bytes]:
    """Those unknown texts that are not empty and no copy of another one, each with its start.

    A copy exists beside its original for a while, and takes over its position afterwards.
    """
    heads = {text: head for text in unknown if (head := text.read(0, HEAD_BYTES))}
    # Read afterwards, so that a growing original is at least as long as its copy.
    others = heads and {text: text.read(0, HEAD_BYTES) for text in (*unknown, *known)}

    def is_copy(text: T, other: T) -> bool:
        is_unpacked = other in known and other.name in {f"{text.name}.gz", f"{text.name}.zst"}
        if not (is_unpacked or _rank(text) > _rank(other)):
            return False
        size = text.size()
        return tail_at(text, size) == tail_at(other, size)

    return {
        text: head
        for text, head in heads.items()
        if not any(start.startswith(head) and is_copy(text, one) for one, start in others.items())
    }


def _rank(text: Text) -> tuple[bool, int]:
    """Rotation adds to a name, so a copy ranks above its original."""
    return text.is_compressed, len(text.name)


def encode(positions: Iterable[Position]) -> bytes:
    """The state that is stored in the log."""
    return orjson.dumps({"version": _VERSION, "positions": list(positions)})


def decode(state: bytes) -> list[Position]:
    """The inverse of :func:`encode`. Raises AlderError(UNSUPPORTED) for a later version."""
    stored = orjson.loads(state or encode([]))
    if stored["version"] != _VERSION:
        raise unsupported("a later release has followed these files; upgrade this tailer")
    return [Position(**one) for one in stored["positions"]]
