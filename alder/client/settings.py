"""Settings of a connection, and the statements that change them: ``SET name = value``, ``RESET``.

The client stores the settings and sends them with every query. So servers keep no state between
queries, and any aggregator can run the next query. An unknown name or a wrong value is an error.
"""

import difflib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, Final

from alder.catalog.index_settings import ACCESS_KINDS
from alder.catalog.policy import Policy
from alder.client.errors import ProgrammingError, as_client_error, invalid_argument
from alder.client.token import Token as Positions
from alder.contract import plan_classes
from alder.errors import AlderError, Reason
from alder.sql.tokens import Kind, Token, text_of, tokens

JOIN_STRATEGIES: Final = ("auto", "gather", "reduce", "broadcast", "colocated")
TIMEOUT_S_MAX: Final = 86_400.0


@dataclass(frozen=True, slots=True)
class Settings:
    """The settings of a connection's queries. Arguments of a single call take precedence.

    ``consistency``: with ``cut`` all shards are read at the same log positions; with ``latest``
    each returns its newest data. ``timeout_s``: the time limit of a query in seconds; None for the
    one given to ``connect``. ``as_of``: read the data as it was at these positions (the text of a
    token), unless the statement has an ``AS OF``; "" for the newest data. ``policy``: whether
    shards may be missing from a result.

    The others are for tests and comparisons; they choose only how a result is computed.
    ``plan_class``: how leaves and aggregator share the work: ``partials``, ``rows``, ``gather`` (or
    their letters ``a``, ``b``, ``e``), or ``auto``: the planner chooses. ``join_strategy``: how the
    rows for a join are collected, one of :data:`JOIN_STRATEGIES`. ``index_kinds``: the kinds of
    index that queries may use, from :data:`alder.catalog.index_settings.ACCESS_KINDS`.

    Leaves can also compute results without running DuckDB. ``memoise_partials`` allows cached
    partial results, ``code_kernels`` aggregation on dictionary codes, and ``direct_lookup`` reading
    and comparing single rows.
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


DEFAULTS: Final = Settings()
Change = Callable[[Settings], Settings]


@dataclass(frozen=True, slots=True)
class Script:
    """An SQL text in two parts: the changes by SET and RESET at its beginning, and the rest."""

    changes: tuple[Change, ...]
    rest: str

    def changed(self, settings: Settings) -> Settings:
        """The settings after the changes."""
        for change in self.changes:
            settings = change(settings)
        return settings


def is_setting(sql: str) -> bool:
    """True if a statement is SET or RESET."""
    first = next(tokens(sql), None)
    return first is not None and first.word in _VERBS


def leading(sql: str) -> Script:
    """Separates SET and RESET at the beginning of a text from the rest, which may be empty.

    Raises ProgrammingError for an invalid SET or RESET.
    """
    changes: list[Change] = []
    while is_setting(sql):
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
    """The change that gives a setting the value in ``text``, or its default for None."""
    key = name.lower()
    if key not in _PARSERS:
        close = difflib.get_close_matches(key, _PARSERS, n=1, cutoff=0.5)
        hint = f"did you mean {close[0]}?" if close else f"settings are {_NAMES}"
        raise invalid_argument(f"there is no setting {name}; {hint}")
    value = getattr(DEFAULTS, key) if text is None else _PARSERS[key](key, text)
    return lambda settings: replace(settings, **{key: value})


def _text(value: Sequence[Token]) -> str | None:
    """A value as text: a string without its quotes, a word or a number; None for DEFAULT."""
    first = value[0]
    if len(value) == 1 and first.word == "DEFAULT":
        return None
    literal = text_of(first) if len(value) == 1 else None
    if literal is not None:
        return literal
    return "".join(token.text for token in value)


def plan_class_of(text: str) -> str:
    """A plan class, by name or letter, or ``auto``. Raises ProgrammingError for anything else."""
    if text.lower() in plan_classes.CODES.values():
        return text.lower()
    return _one_of("plan_class", text, (*plan_classes.CODES, "auto"))


def policy_of(text: str) -> Policy:
    """Parses a policy. Raises ProgrammingError for any other text."""
    try:
        return Policy.parse(text)
    except AlderError as error:
        raise as_client_error(error) from error


def _one_of(name: str, text: str, allowed: Sequence[str]) -> str:
    if text.lower() not in allowed:
        raise _wrong(name, text, " or ".join(map(repr, allowed)))
    return text.lower()


def _some_of(name: str, text: str, allowed: Sequence[str]) -> tuple[str, ...]:
    """The chosen names: a list separated by commas, or the word `all` or `none`."""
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
    "policy": lambda _, text: policy_of(text),
}
"""For each setting, a function from the setting's name and a text to the value."""
_NAMES: Final = ", ".join(_PARSERS)
