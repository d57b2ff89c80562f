"""A copy of the lines that are not yet in the log, in case their file is truncated."""

from dataclasses import dataclass

from tailer.sources.connector import BATCH_BYTES
from tailer.sources.files.logs.detection import HEAD_BYTES
from tailer.sources.followed.positions import Position, Text, tail_at


@dataclass(slots=True)
class HeldLines:
    """Implements ``positions.Text`` for a text's head, and for its bytes around a position.

    The lines begin at the offset ``begin`` and end at the position ``end``, as does ``data``.
    """

    name: str
    last_path: str
    inode: int
    begin: int
    end: Position
    head: bytes
    data: bytes
    written_us: int
    is_compressed: bool = False

    @classmethod
    def after(cls, position: Position, text: Text, written_us: int) -> HeldLines | None:
        """Copies the complete lines after a position. None if there are none."""
        lines = text.read(position.offset, BATCH_BYTES)
        if not (lines := lines[: lines.rfind(b"\n") + 1]):
            return None
        offset, data = position.offset + len(lines), tail_at(text, position.offset) + lines
        head = text.read(0, min(offset, HEAD_BYTES))
        end = position.at(offset, head, data)
        # Checked after reading, because the file may be truncated at any moment.
        if not (position.is_in(text) and end.is_in(text)):
            return None
        where = text.name, text.last_path, text.inode
        return cls(*where, position.offset, end, head, data, written_us)

    def follow(self, position: Position) -> bool:
        """True if the lines continue the text at a position."""
        return self.begin <= position.offset < self.end.offset and position.is_in(self)

    def size(self) -> int:
        """The offset at which the lines end."""
        return self.end.offset

    def read(self, offset: int, size: int) -> bytes:
        """Reads from the head, or from the lines and the tail before them."""
        at = offset - (self.end.offset - len(self.data))
        return self.head[offset : offset + size] if at < 0 else self.data[at : at + size]
