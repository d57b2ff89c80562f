"""Reads a statement token by token."""

import re
from typing import Final

from alder.sql.tokens import Kind, Token, name_of, text_of, tokens
from alder_server.gateways.postgres.errors import PgError, State

_ESCAPE: Final = re.compile(rb"\\(?:([0-7]{1,3})|x([0-9a-fA-F]{1,2})|(.))", re.DOTALL)
_CONTROLS: Final = {b"b": b"\b", b"f": b"\f", b"n": b"\n", b"r": b"\r", b"t": b"\t", b"v": b"\v"}


def unescaped(data: bytes) -> bytes:
    """Resolves backslashes, as in ``E'...'`` and in the text format of COPY."""

    def byte(match: re.Match[bytes]) -> bytes:
        octal, hexadecimal, other = match.groups()
        if other:
            return _CONTROLS.get(other, other)
        return bytes([int(octal, 8) & 0xFF if octal else int(hexadecimal, 16)])

    return _ESCAPE.sub(byte, data)


class Words:
    """The tokens of a statement; only those that are asked for are made."""

    def __init__(self, sql: str) -> None:
        self.sql = sql
        self._tokens = tokens(sql)
        self.next = next(self._tokens, None)

    def take(self) -> Token:
        """The next token. Raises PgError at the end."""
        token = self.next
        if token is None:
            raise self.unexpected("more")
        self.next = next(self._tokens, None)
        return token

    def accept(self, *choices: str) -> str:
        """Takes the next token if it is one of these keywords or signs; else returns ""."""
        if self.next is None or self.next.text.upper() not in choices:
            return ""
        return self.take().text.upper()

    def expect(self, *choices: str) -> str:
        """As :meth:`accept`, but raises PgError for any other token."""
        if found := self.accept(*choices):
            return found
        raise self.unexpected(" or ".join(choices))

    def name(self, fold: bool = True) -> str:
        """Takes a name. ``fold``: without quotes it is in lower case."""
        name = None if self.next is None else name_of(self.next)
        if name is None:
            raise self.unexpected("a name")
        return name.lower() if self.take().kind is Kind.WORD and fold else name

    def value(self) -> str:
        """Takes a token, and returns it without its quotes."""
        token = self.take()
        if token.kind is Kind.TEXT and token.text[0] in "eE":
            return unescaped(token.text[2:-1].replace("''", "'").encode()).decode(errors="replace")
        text = text_of(token)
        return name_of(token) or token.text if text is None else text

    def end(self) -> None:
        """Raises PgError unless all is read."""
        if self.next is not None:
            raise self.unexpected("the end of the statement")

    def unexpected(self, wanted: str) -> PgError:
        """The error for the next token."""
        place = "the end" if self.next is None else repr(self.next.text[:80])
        return PgError(State.SYNTAX, f"syntax error at {place}: expected {wanted}")
