"""Settings of a connection, and the statements that change them: ``SET name = value``, ``RESET``.

The client stores the settings and sends them with every query. So servers keep no state between
queries, and any aggregator can run the next query. An unknown name or a wrong value is an error.
"""

import difflib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from alder.catalog.index_settings import ACCESS_KINDS
from alder.catalog.policy import Policy
from alder.client.errors import ProgrammingError, as_client_error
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
        return (lambda _: DEFAULTS) if rest[0].word == "ALL" else _reader(rest[0].text)(None)
    if named and verb.word == "SET" and len(rest) > 2:
        name, between, *value = rest
        if between.text == "=" or between.word == "TO":
            return _reader(name.text)(_text(value))
    raise ProgrammingError(
        Reason.SYNTAX, f"write SET name = value, or RESET name; settings are {_NAMES}"
    )


def _reader(name: str) -> "_Reader":
    known = _READERS.get(name.lower())
    if known is not None:
        return known
    close = difflib.get_close_matches(name.lower(), _READERS, n=1, cutoff=0.5)
    hint = f"did you mean {close[0]}?" if close else f"settings are {_NAMES}"
    raise ProgrammingError(Reason.INVALID_ARGUMENT, f"there is no setting {name}; {hint}")


def _text(value: Sequence[Token]) -> str | None:
    """A value as text: a string without its quotes, a word or a number; None for DEFAULT."""
    first = value[0]
    if len(value) == 1 and first.word == "DEFAULT":
        return None
    literal = text_of(first) if len(value) == 1 else None
    if literal is not None:
        return literal
    return "".join(token.text for token in value)


def _consistency(text: str | None) -> Change:
    default = DEFAULTS.consistency
    value = default if text is None else _one_of("consistency", text, ("cut", "latest"))
    return lambda settings: replace(settings, consistency=value)


def _plan_class(text: str | None) -> Change:
    default = DEFAULTS.plan_class
    value = default if text is None else plan_class_of(text)
    return lambda settings: replace(settings, plan_class=value)


def _memoise_partials(text: str | None) -> Change:
    value = DEFAULTS.memoise_partials if text is None else _boolean("memoise_partials", text)
    return lambda settings: replace(settings, memoise_partials=value)


def _code_kernels(text: str | None) -> Change:
    value = DEFAULTS.code_kernels if text is None else _boolean("code_kernels", text)
    return lambda settings: replace(settings, code_kernels=value)


def _direct_lookup(text: str | None) -> Change:
    value = DEFAULTS.direct_lookup if text is None else _boolean("direct_lookup", text)
    return lambda settings: replace(settings, direct_lookup=value)


def _index_kinds(text: str | None) -> Change:
    value = DEFAULTS.index_kinds if text is None else _some_of("index_kinds", text, ACCESS_KINDS)
    return lambda settings: replace(settings, index_kinds=value)


def _join_strategy(text: str | None) -> Change:
    default = DEFAULTS.join_strategy
    value = default if text is None else _one_of("join_strategy", text, JOIN_STRATEGIES)
    return lambda settings: replace(settings, join_strategy=value)


def _timeout_s(text: str | None) -> Change:
    value = DEFAULTS.timeout_s if text is None else _seconds("timeout_s", text)
    return lambda settings: replace(settings, timeout_s=value)


def _as_of(text: str | None) -> Change:
    value = DEFAULTS.as_of if text is None else str(Positions.from_text(text)) if text else ""
    return lambda settings: replace(settings, as_of=value)


def _policy(text: str | None) -> Change:
    value = DEFAULTS.policy if text is None else policy_of(text)
    return lambda settings: replace(settings, policy=value)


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
    return ProgrammingError(Reason.INVALID_ARGUMENT, f"{name} must be {wanted}, not {text[:80]!r}")


_Reader = Callable[[str | None], Change]
_VERBS: Final = frozenset({"SET", "RESET"})
_BOOLEANS: Final = {"true": True, "on": True, "1": True, "false": False, "off": False, "0": False}
_READERS: Final[Mapping[str, _Reader]] = {
    "consistency": _consistency,
    "plan_class": _plan_class,
    "memoise_partials": _memoise_partials,
    "code_kernels": _code_kernels,
    "direct_lookup": _direct_lookup,
    "index_kinds": _index_kinds,
    "join_strategy": _join_strategy,
    "timeout_s": _timeout_s,
    "as_of": _as_of,
    "policy": _policy,
}
_NAMES: Final = ", ".join(_READERS)
