"""A piece of a file on its way from leaf to leaf, without needless copies.

Protobuf would copy its bytes three times on sending and twice on receiving. So a ``FilePiece`` and
the response around it (``backup.proto``) have stand-ins that only refer to them. On the wire they
are those messages, with the bytes as their first field.
"""

from dataclasses import dataclass
from typing import cast

from alder.contract.wire_format import before, first_field
from alder.v1.backup_pb2 import FilePiece, HoldCheckpointResponse


@dataclass(frozen=True, slots=True)
class _Piece:
    name: str
    data: bytes | memoryview
    crc32: int


@dataclass(frozen=True, slots=True)
class _Response:
    piece: _Piece
    sound_in: str = ""

    def HasField(self, name: str) -> bool:
        return name == "piece"

    def SerializeToString(self) -> bytes:
        piece = self.piece
        rest = FilePiece(name=piece.name, crc32=piece.crc32).SerializeToString()
        inner = before(FilePiece.DATA_FIELD_NUMBER, len(piece.data)), piece.data, rest
        head = before(HoldCheckpointResponse.PIECE_FIELD_NUMBER, sum(map(len, inner)))
        return b"".join((head, *inner))


def piece_response(name: str, data: bytes | memoryview, crc32: int) -> HoldCheckpointResponse:
    """Stands in for the response with this piece; it can be read and sent, but not changed."""
    return cast(HoldCheckpointResponse, _Response(_Piece(name, data, crc32)))


def parsed_response(message: bytes) -> HoldCheckpointResponse:
    """As ``HoldCheckpointResponse.FromString``; a piece that was sent as above is not copied."""
    outer = first_field(HoldCheckpointResponse.PIECE_FIELD_NUMBER, memoryview(message))
    if outer and not outer[1] and (inner := first_field(FilePiece.DATA_FIELD_NUMBER, outer[0])):
        rest = FilePiece.FromString(bytes(inner[1]))
        # Of a field that is given twice the last one counts; such messages are left to protobuf.
        if rest.SerializeToString() == inner[1] and not rest.data:
            return piece_response(rest.name, inner[0], rest.crc32)
    return HoldCheckpointResponse.FromString(message)
