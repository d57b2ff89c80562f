"""Connection settings, and the statements that change them: ``SET name = value``, ``RESET``.

The client stores the settings and sends them with every query. So servers keep no state between
queries, and any aggregator can run the next query. Setting an unknown name or an invalid value
raises an error.
"""

import difflib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, Final, NamedTuple

from alder.catalog.index_settings import ACCESS_KINDS
from alder.catalog.policy import Policy
from alder.catalog.postgres_url import lsn_text, parse_lsn
from alder.client.token import Token as Positions
from alder.dbapi_errors import ProgrammingError, as_client_error, invalid_argument
from alder.errors import AlderError, Reason
from alder.rpc import plan_classes
from alder.sql.tokens import Kind, Token, text_of, tokens

JOIN_STRATEGIES: Final = ("auto", "gather", "reduce", "broadcast", "colocated", "preaggregate")
TIMEOUT_S_MAX: Final = 86_400.0


@dataclass(frozen=True, slots=True)
class Settings:
    """The settings for a connection's queries. Arguments of ``execute`` override them.

    If ``consistency`` is ``cut``, all shards are read at the same log positions; if it is
    ``latest``, each shard returns its newest data. ``timeout_s`` is the time limit of a query; None
    selects the limit given to ``connect``. ``as_of`` is the text of a position token: queries
    without an ``AS OF`` clause read the data as it was at those positions, or the newest data if
    the text is empty. ``policy`` says whether shards may be missing from a result. ``timezone``
    is the name of a time zone; the server checks it with each query. ``min_lsn`` is described at
    :meth:`alder.Cursor.execute`.

    The other settings are for tests and comparisons; they change only how a result is computed.
    ``plan_class`` chooses what the leaves send: partial aggregates (``partials`` or ``a``),
    candidate result rows (``rows`` or ``b``), or filtered rows (``gather`` or ``e``). With ``auto``
    the planner chooses. ``join_strategy`` is one of :data:`JOIN_STRATEGIES`. ``index_kinds`` lists
    the kinds of index that queries may use, from :data:`alder.catalog.index_settings.ACCESS_KINDS`.

    Three settings let leaves bypass DuckDB. ``memoise_partials`` enables the reuse of partial
    results and of computed conditions and expressions, ``code_kernels`` enables aggregation on
    dictionary codes, and ``direct_lookup`` enables point lookups.
    """

    consistency: str = "cut"
    plan_class: str = "auto"
    memoise_partials: bool = True
    code_kernels: bool = True
    direct_lookup: bool = True
    index_kinds: tuple[str, ...] = ACCESS_KINDS
    join_strategy: str = "auto"
    timeout_s: float | None = None
    as_of: str = ""
    policy: Policy = field(default_factory=Policy)
    timezone: str = "UTC"
    min_lsn: str = ""


DEFAULTS: Final = Settings()
Change = Callable[[Settings], Settings]


class Script(NamedTuple):
    """An SQL text, split into its leading SET and RESET statements and the remaining SQL."""

    changes: tuple[Change, ...]
    rest: str

    def changed(self, settings: Settings) -> Settings:
        """Returns ``settings`` with the script's SET and RESET statements applied."""
        for change in self.changes:
            settings = change(settings)
        return settings


def is_setting(sql: str) -> bool:
    """True if a statement is SET or RESET."""
    first = next(tokens(sql), None)
    return first is not None and first.word in _VERBS


def leading(sql: str) -> Script:
    """Splits an SQL text into its leading SET and RESET statements and the rest, if any.

    Raises ProgrammingError for an invalid SET or RESET.
    """
    changes: list[Change] = []
    while not sql.startswith(("SELECT ", "select ")) and is_setting(sql):
        words: list[Token] = []
        end = len(sql)
        for token in tokens(sql):
            if token.text == ";":
                end = token.end
                break
            words.append(token)
        changes.append(_change(words))
        sql = sql[end:]
    if changes and next(tokens(sql), None) is None:
        sql = ""
    return Script(tuple(changes), sql)


def _change(words: Sequence[Token]) -> Change:
    verb, *rest = words
    if [one.word for one in rest[:2]] == ["TIME", "ZONE"] and (verb.word == "SET") == (
        len(rest) > 2
    ):
        return _assignment("timezone", _text(rest[2:]) if rest[2:] else None)
    named = bool(rest) and rest[0].kind is Kind.WORD
    if named and verb.word == "RESET" and len(rest) == 1:
        return (lambda _: DEFAULTS) if rest[0].word == "ALL" else _assignment(rest[0].text, None)
    if named and verb.word == "SET" and len(rest) > 2:
        name, between, *value = rest
        if between.text == "=" or between.word == "TO":
            return _assignment(name.text, _text(value))
    raise ProgrammingError(
        Reason.SYNTAX, f"syntax error; write SET name = value, or RESET name; settings: {_NAMES}"
    )


def _assignment(name: str, text: str | None) -> Change:
    """Returns a function that changes one setting. If ``text`` is None, the setting is reset."""
    key = name.lower()
    if key not in _PARSERS:
        close = difflib.get_close_matches(key, _PARSERS, n=1, cutoff=0.5)
        hint = f"did you mean {close[0]}?" if close else f"settings are {_NAMES}"
        raise invalid_argument(f"there is no setting {name}; {hint}")
    value = getattr(DEFAULTS, key) if text is None else _PARSERS[key](key, text)
    return lambda settings: replace(settings, **{key: value})


def _text(value: Sequence[Token]) -> str | None:
    """Returns the value of a SET statement as text, without quotes; None for the word DEFAULT."""
    first = value[0]
    if len(value) == 1 and first.word == "DEFAULT":
        return None
    literal = text_of(first) if len(value) == 1 else None
    if literal is not None:
        return literal
    return "".join(token.text for token in value)


def plan_class_of(text: str) -> str:
    """Validates a value of the setting ``plan_class``, which forces an execution strategy.

    Accepts a strategy's name or one-letter code, or ``auto``. Raises ProgrammingError otherwise.
    """
    if text.lower() in plan_classes.CODES.values():
        return text.lower()
    return _one_of("plan_class", text, (*plan_classes.CODES, "auto"))


def policy_of(text: str) -> Policy:
    """Parses a query policy, such as ``COVERAGE >= 0.8``. Raises ProgrammingError if invalid."""
    try:
        return Policy.parse(text)
    except AlderError as error:
        raise as_client_error(error) from error


def lsn_of(text: str) -> int:
    """Parses an LSN of PostgreSQL; 0 if the text is empty. Raises ProgrammingError if invalid."""
    try:
        return parse_lsn(str(text)) if text else 0
    except AlderError as error:
        raise as_client_error(error) from error


def _one_of(name: str, text: str, allowed: Sequence[str]) -> str:
    if text.lower() not in allowed:
        raise _wrong(name, text, " or ".join(map(repr, allowed)))
    return text.lower()


def _some_of(name: str, text: str, allowed: Sequence[str]) -> tuple[str, ...]:
    """Parses a comma-separated subset of the ``allowed`` names, or the word `all` or `none`."""
    named = {part.strip() for part in text.lower().split(",")}
    if named == {"all"}:
        return tuple(allowed)
    if named == {"none"}:
        return ()
    if not named <= set(allowed):
        raise _wrong(name, text, f"all, none, or some of '{', '.join(allowed)}'")
    return tuple(one for one in allowed if one in named)


def _boolean(name: str, text: str) -> bool:
    if text.lower() not in _BOOLEANS:
        raise _wrong(name, text, "true or false")
    return _BOOLEANS[text.lower()]


def _seconds(name: str, text: str) -> float:
    try:
        value = float(text)
    except ValueError:
        value = 0.0
    if not 0 < value <= TIMEOUT_S_MAX:
        raise _wrong(name, text, f"a number of seconds above 0, up to {TIMEOUT_S_MAX:.0f}")
    return value


def _wrong(name: str, text: str, wanted: str) -> ProgrammingError:
    return invalid_argument(f"{name} must be {wanted}, not {text[:80]!r}")


_VERBS: Final = frozenset({"SET", "RESET"})
_BOOLEANS: Final = {"true": True, "on": True, "1": True, "false": False, "off": False, "0": False}
_PARSERS: Final[Mapping[str, Callable[[str, str], Any]]] = {
    "consistency": partial(_one_of, allowed=("cut", "latest")),
    "plan_class": lambda _, text: plan_class_of(text),
    "memoise_partials": _boolean,
    "code_kernels": _boolean,
    "direct_lookup": _boolean,
    "index_kinds": partial(_some_of, allowed=ACCESS_KINDS),
    "join_strategy": partial(_one_of, allowed=JOIN_STRATEGIES),
    "timeout_s": _seconds,
    "as_of": lambda _, text: str(Positions.from_text(text)) if text else "",
    "min_lsn": lambda _, text: lsn_text(lsn_of(text)) if text else "",
    "policy": lambda _, text: policy_of(text),
    "timezone": lambda _, text: "UTC" if text.upper() == "LOCAL" else text,
}
"""The parser of each setting. A parser takes the setting's name and text, and returns the value."""
_NAMES: Final = ", ".join(_PARSERS)
