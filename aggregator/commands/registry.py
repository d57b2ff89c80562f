"""Recognises commands. All other statements go to DuckDB's parser and must be a SELECT."""

import re
from collections.abc import Sequence
from dataclasses import replace
from itertools import islice
from typing import Final

from aggregator.commands import (
    alert_replay,
    alerts,
    check_index,
    describe,
    diff,
    explain,
    replicas,
    running,
    saved_queries,
    sinks,
    snapshots,
    views,
)
from aggregator.commands.erasure import statements as erase
from aggregator.commands.explain_change import ExplainChange
from aggregator.commands.model import Command, Parse
from aggregator.commands.parsing import TOKENS_MAX
from aggregator.commands.writes import (
    add_columns,
    create,
    delete,
    drop,
    export,
    insert,
    rename,
    set_options,
    update,
)
from alder.common_errors import unsupported
from alder.sql.tokens import CHANGING_VERBS, tokens
from alder_common.sql.postgres_dialect import PREFIX, without_prefix

_STARTS_QUERY: Final = re.compile(r"\s*select\s", re.IGNORECASE | re.ASCII)
_QUERY_WORDS: Final = frozenset({"AS", "SELECT", "VALUES"})
_EXPLAINED_VERBS: Final = frozenset({"UPDATE", "DELETE", "TRUNCATE", "ERASE"})
_PARSERS: Final[Sequence[Parse]] = (
    explain.parse,
    insert.parse,
    update.parse,
    delete.parse,
    erase.parse,
    snapshots.parse,
    sinks.parse,
    create.parse,
    add_columns.parse,
    rename.parse,
    set_options.parse,
    drop.parse,
    export.parse,
    describe.parse,
    running.parse,
    check_index.parse,
    views.parse,
    saved_queries.parse,
    diff.parse,
    replicas.parse,
    alerts.parse,
    alert_replay.parse,
)


def command_of(sql: str) -> Command | None:
    """Parses a command; None if the text is not one. Raises AlderError(SYNTAX) if malformed."""
    postgres = without_prefix(sql)
    command = _command(sql if postgres is None else _folded(postgres))
    if isinstance(command, explain.Explain) and _changes_rows(command.sql):
        if command.analyze:
            raise unsupported("EXPLAIN ANALYZE would change the rows; EXPLAIN only counts them")
        change = command_of(PREFIX * (postgres is not None) + command.sql)
        assert isinstance(change, update.Update | delete.Delete | erase.Erase)
        return ExplainChange(change)
    if postgres is None:
        return command
    match command:
        case diff.Diff():
            raise unsupported("DIFF is not part of PostgreSQL's dialect; use the database alder")
        case explain.Explain() if _command(command.sql) is not None:
            return command
        case (
            explain.Explain()
            | views.CreateView()
            | saved_queries.CreateQuery()
            | alerts.CreateAlert()
            | sinks.CreateSink()
            | alert_replay.ReplayAlert()
            | insert.Insert()
            | update.Update()
            | delete.Delete()
            | erase.Erase()
            | create.CreateCollection()
            | add_columns.AddColumns()
            | export.Export()
        ) if command.sql:
            return replace(command, sql=PREFIX + (without_prefix(command.sql) or command.sql))
    return command


def _changes_rows(sql: str) -> bool:
    return any(token.word in _EXPLAINED_VERBS for token in islice(tokens(sql), 1))


def _folded(sql: str) -> str:
    """Lowercases the unquoted names in a statement that changes something, up to its query."""
    parts: list[str] = []
    end = 0
    for token in tokens(sql):
        if token.word in _QUERY_WORDS or not (parts or token.word in CHANGING_VERBS):
            break
        is_name = token.word and token.text.isascii()
        parts += [sql[end : token.begin], token.text.lower() if is_name else token.text]
        end = token.end
    return "".join(parts) + sql[end:]


def _command(sql: str) -> Command | None:
    if _STARTS_QUERY.match(sql):
        return None
    first = list(islice(tokens(sql), TOKENS_MAX))
    if first and first[0].word == "SUBSCRIBE":
        raise unsupported(
            "SUBSCRIBE never ends, so it can't run as a query; use connection.subscribe() in "
            "Python, COPY (SUBSCRIBE ...) TO STDOUT in PostgreSQL clients, POST /v1/subscribe, "
            "or `alder sql`"
        )
    return next(filter(None, (parse(sql, first) for parse in _PARSERS)), None)
