"""Recognises commands. All other statements go to DuckDB's parser and must be a SELECT."""

from collections.abc import Sequence
from itertools import islice
from typing import Final

from aggregator.commands import (
    check_index,
    definitions,
    describe,
    diff,
    explain,
    replicas,
    running,
    saved_queries,
    views,
)
from aggregator.commands.model import Command, Parse
from aggregator.commands.parsing import TOKENS_MAX
from alder.sql.tokens import tokens

_PARSERS: Final[Sequence[Parse]] = (
    explain.parse,
    describe.parse,
    running.parse,
    check_index.parse,
    views.parse,
    saved_queries.parse,
    definitions.parse,
    diff.parse,
    replicas.parse,
)


def command_of(sql: str) -> Command | None:
    """Parses a command; None if the text is not one. Raises AlderError(SYNTAX) if malformed."""
    first = list(islice(tokens(sql), TOKENS_MAX))
    return next(filter(None, (parse(sql, first) for parse in _PARSERS)), None)
