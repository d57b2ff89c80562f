"""Position tokens: positions in the log, as returned by an append or by a query.

If a token is passed to a query, the query sees all records before the token's positions, so a
program can read its own writes. A token can be sent to other processes as text. Merging two tokens
keeps the later position of each partition; the order of merging does not matter.
"""

from bisect import bisect_left
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from operator import attrgetter
from typing import Any, Final

import orjson

from alder.catalog.positions import PositionVector, vectors_of_text, vectors_text
from alder.conversion.rejections import Rejection
from alder.dbapi_errors import ProgrammingError, invalid_argument
from alder.errors import AlderError
from alder.v1 import query_pb2

_OPAQUE: Final = "opaque:"
_OPAQUE_MAX: Final = 8
_INDEX: Final = attrgetter("index")


@dataclass(frozen=True, slots=True)
class Token:
    """A position token: one log position for each partition of one or more collections.

    A position is the offset of the next record, so the token covers all records before that offset.
    ``token | other`` merges two tokens.

    A reader who may query only a view gets a result's positions encrypted, in ``opaque``. These
    can't be compared, so a merged token keeps the last few.

    In the token of an append, ``quarantined`` is the number of its documents that will go to
    quarantine, and ``rejections`` has the index and the reason of the first 100,000. Neither is
    compared, merged or serialized.
    """

    positions: Mapping[str, PositionVector] = field(default_factory=dict)
    opaque: tuple[str, ...] = ()
    quarantined: int = field(default=0, compare=False)
    rejections: tuple[Rejection, ...] = field(default=(), compare=False, repr=False)

    def __or__(self, other: "Token") -> "Token":
        names = {**self.positions, **other.positions}
        empty = PositionVector()
        return Token(
            {
                name: self.positions.get(name, empty).merged(other.positions.get(name, empty))
                for name in names
            },
            tuple(dict.fromkeys((*self.opaque, *other.opaque)))[-_OPAQUE_MAX:],
        )

    def to_json(self) -> str:
        """Serializes the token as JSON: ``{collection: {source: {partition: next offset}}}``."""
        tree: dict[str, Any] = {_OPAQUE: self.opaque} if self.opaque else {}
        for name, vector in sorted(self.positions.items()):
            sources = tree.setdefault(name, {})
            for (source, partition), offset in sorted(vector.offsets.items()):
                sources.setdefault(source, {})[str(partition)] = offset
        return orjson.dumps(tree).decode()

    @classmethod
    def from_json(cls, text: str | bytes) -> "Token":
        """Parses a token from the output of :meth:`to_json`. Raises ProgrammingError if invalid."""
        try:
            tree = orjson.loads(text)
            opaque = tuple(map(_opaque, tree.pop(_OPAQUE, ())))
            return cls(
                {
                    name: PositionVector(
                        {
                            (source, int(partition)): _offset(offset)
                            for source, partitions in sources.items()
                            for partition, offset in partitions.items()
                        }
                    )
                    for name, sources in tree.items()
                },
                opaque,
            )
        except (ValueError, AttributeError, TypeError) as error:
            raise invalid_argument(
                "the text is not a valid position token; pass the result of Token.to_json()"
            ) from error

    def __str__(self) -> str:
        """Formats the token for AS OF POSITION: ``ev=log/0:12, log/1:7; users=log/0:3``."""
        return "; ".join(filter(None, (vectors_text(self.positions), *self.opaque)))

    @classmethod
    def from_text(cls, text: str) -> "Token":
        """Parses the result of ``str(token)``. Raises ProgrammingError for any other text.

        Positions without the name of a collection, such as ``log/0:12``, apply to every collection.
        """
        parts = [part.strip() for part in text.split(";")]
        opaque = tuple(part for part in parts if part.startswith(_OPAQUE))
        plain = ";".join(part for part in parts if not part.startswith(_OPAQUE))
        try:
            return cls({} if opaque and not plain else vectors_of_text(plain), opaque)
        except AlderError as error:
            raise ProgrammingError(error.reason, error.message) from error

    def to_proto(self) -> list[query_pb2.MinPositions]:
        """Converts the token to protobuf messages for a query request, one per collection."""
        plain = [
            query_pb2.MinPositions(collection=name, positions=vector.to_proto())
            for name, vector in sorted(self.positions.items())
        ]
        return plain + [query_pb2.MinPositions(opaque=text) for text in self.opaque]


def for_documents(token: Token, begin: int, end: int) -> Token:
    """The token of combined appends, with only the rejections of the documents in a range."""
    if not token.quarantined:
        return token
    first, last = (bisect_left(token.rejections, at, key=_INDEX) for at in (begin, end))
    own = tuple(Rejection(one.index - begin, one.reason) for one in token.rejections[first:last])
    return replace(token, quarantined=len(own), rejections=own)


def merged(tokens: "Token | Iterable[Token] | None") -> Token:
    """Merges position tokens into one token, keeping the highest position of each partition."""
    if tokens is None:
        return Token()
    result = Token()
    for token in (tokens,) if isinstance(tokens, Token) else tokens:
        if not isinstance(token, Token):
            raise invalid_argument(
                "min_positions takes the token of an append or of a result, or a list of tokens"
            )
        result |= token
    return result


def _opaque(value: object) -> str:
    if not isinstance(value, str) or not value.startswith(_OPAQUE):
        raise ValueError(value)
    return value


def _offset(value: object) -> int:
    if not isinstance(value, int) or isinstance(value, bool) or not 0 <= value < 1 << 63:
        raise ValueError(value)
    return value
