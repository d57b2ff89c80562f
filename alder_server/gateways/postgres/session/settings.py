"""Session settings: Alder's own, and the PostgreSQL settings that clients set or read."""

import dataclasses
import difflib
import re
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

import pyarrow as pa

from alder.client import settings as own
from alder.client.cursor import request_of
from alder_common.sql.postgres_dialect import DATABASE
from alder_common.sql.zone_names import checked_zone
from alder_server.gateways.postgres.errors import PgError, State
from alder_server.gateways.postgres.session import standard_settings as standard
from alder_server.gateways.postgres.values.rows import each_format

SETTINGS_MAX: Final = 100
SETTING_CHARACTERS_MAX: Final = 16_000
_OWN: Final = frozenset(field.name for field in dataclasses.fields(own.Settings))
_REPORTED: Final = (
    "application_name", "client_encoding", "DateStyle", "default_transaction_read_only",
    "in_hot_standby", "integer_datetimes", "IntervalStyle", "is_superuser", "server_encoding",
    "server_version", "session_authorization", "standard_conforming_strings", "TimeZone",
)  # fmt: skip
_UNITS_S: Final = {"us": 1e-6, "ms": 1e-3, "": 1e-3, "s": 1, "min": 60, "h": 3_600, "d": 86_400}
_OPTION: Final = re.compile(r"(?:^|\s)(?:-c\s*|--)([\w.-]+)=((?:\\.|\S)*)")
_OFFSET: Final = re.compile(r"(?:interval|utc|gmt|<.*>)?[+-]?([\d:.]+)[a-z ]*", re.IGNORECASE)
_POSITION: Final = "alder.position"
_CUSTOM: Final = re.compile(r"\w+(\.\w+)+")


def _is_setting(name: str) -> bool:
    """True if a lowercase name is a known setting, or a custom setting such as ``app.user``."""
    is_custom = _CUSTOM.fullmatch(name) and not name.startswith("alder.")
    return name in standard.DEFAULTS or name in _OWN or bool(is_custom)


def _startup_settings(parameters: Mapping[str, str]) -> dict[str, str]:
    """The settings of a startup message, by their lowercase names. Those in ``options`` win."""
    given = {name.lower(): value for name, value in parameters.items()}
    options = given.pop("options", "")
    if rest := _OPTION.sub("", options).strip():
        raise PgError(
            State.NOT_SUPPORTED,
            f"Alder does not support the option {rest[:80]!r}; use -c name=value",
        )
    if given.pop("replication", "false").lower() not in ("false", "off", "no", "0"):
        raise PgError(
            State.NOT_SUPPORTED, "Alder has no replication protocol; use COPY (SUBSCRIBE ...)"
        )
    # On Windows, psql names the code page of its console, and then adopts the server's encoding.
    if given.get("application_name") == "psql" and given.get("client_encoding", "")[:3] == "WIN":
        del given["client_encoding"]
    for name, value in _OPTION.findall(options):
        given[name.lower().replace("-", "_")] = re.sub(r"\\(.)", r"\1", value)
    return {
        name: value
        for name, value in given.items()
        if name not in ("user", "database") and not name.startswith("_pq_.")
    }


def _named_zone(zone: str) -> str:
    """The name for an offset. A number or an interval counts to the east, all else to the west."""
    if (offset := _OFFSET.fullmatch(zone)) is None:
        return zone
    hours = re.fullmatch(r"(\d\d?)(:00)*", offset[1])
    if hours is None:
        raise PgError(
            State.INVALID_VALUE,
            f"the time zone {zone[:80]!r} is not a whole number of hours; use a name such as "
            "'Asia/Kolkata'",
        )
    counts_east = zone.lower().startswith("interval") or zone.lstrip("+-").isdecimal()
    is_east = counts_east != zone[: offset.start(1)].endswith("-")
    return f"Etc/GMT{'-' if is_east else '+'}{int(hours[1])}" if int(hours[1]) else "UTC"


class Saved(NamedTuple):
    """The values from SET and from SET LOCAL, to which a rollback returns."""

    session: dict[str, str | None]
    local: dict[str, str | None]


class Settings:
    """The settings of one PostgreSQL session, which SET changes and SHOW reads.

    ``values`` maps each setting's name to its value. ``request`` is a query request with these
    settings filled in, which serves as a template. ``timeout_s`` is the timeout for each query.
    ``zone`` is the time zone, or empty for UTC.
    """

    def __init__(self, parameters: Mapping[str, str]) -> None:
        """Initializes the settings from the startup message. Raises PgError, as SET does."""
        self.is_postgres = parameters.get("database") == DATABASE
        self._user = parameters["user"]
        given = _startup_settings(parameters)
        self._initial = {name: self._checked(name, value) for name, value in given.items()}
        self._reported: dict[str, str] = {}
        self._begun_with: dict[str, str] = {}
        """In a transaction, the defaults of its settings when it began."""
        self._apply({}, {})

    def show(self, name: str) -> str:
        """Returns the value of a setting. Raises PgError if the setting is unknown."""
        if name not in self.values:
            raise self._unknown(name)
        return self.values[name]

    def change(self, name: str, value: str | None, local: bool = False) -> None:
        """Changes a setting. A ``value`` of None resets the setting to its default.

        Raises PgError for a value that would not take effect.
        """
        if name == "all" and value is None:
            kept = self._local.keys() & standard.OF_TRANSACTIONS
            self._apply({}, {name: self._local[name] for name in kept})
            return
        if value is not None:
            value = self._checked(name, value)
        elif not _is_setting(name):
            raise self._unknown(name)
        if local or name in standard.OF_TRANSACTIONS:
            self._apply(self._session, self._local | {name: value})
        else:
            others = {key: text for key, text in self._local.items() if key != name}
            self._apply(self._session | {name: value}, others)

    def check_output(self, schema: pa.Schema, formats: Sequence[int] = ()) -> None:
        """Refuses a result whose intervals would not have the style that the session has set.

        Ruby on Rails sets another style on every connection, so SET itself must not fail.
        """
        if self.values["intervalstyle"].lower() == "postgres":
            return
        for field, is_binary in zip(schema, each_format(formats, len(schema)), strict=True):
            if "interval" in str(field.type) and not is_binary:
                raise PgError(
                    State.NOT_SUPPORTED,
                    f"the intervals of {field.name} can only be sent in the style postgres; run "
                    "SET intervalstyle = postgres, or select extract(epoch FROM ...)",
                )

    def report_position(self, position: str) -> None:
        """Sets ``alder.position``. Every write does, so this avoids rebuilding all settings."""
        if _POSITION not in self._session:
            self._apply(self._session | {_POSITION: position}, self._local)
        elif len(_POSITION) + len(position) <= SETTING_CHARACTERS_MAX:
            self._session[_POSITION] = self.values[_POSITION] = position

    def save(self) -> Saved:
        """The present values. A change replaces the dictionaries, so they need no copy."""
        return Saved(self._session, self._local)

    def restore(self, saved: Saved) -> None:
        """Undoes the changes since :meth:`save`."""
        if saved.session is not self._session or saved.local is not self._local:
            self._apply(*saved)

    def begin_transaction(self, modes: Mapping[str, str]) -> None:
        """Fixes the settings of a new transaction. ``modes`` override their defaults."""
        self._begun_with = {name: self.values[name] for name in standard.OF_TRANSACTIONS}
        if any(self.values[name] != value for name, value in modes.items()):
            self._apply(self._session, {**self._local, **modes})

    def end_transaction(self) -> None:
        """Discards the values set by SET LOCAL, and those of the transaction."""
        begun_with, self._begun_with = self._begun_with, {}
        if self._local or any(self.values[f"default_{k}"] != v for k, v in begun_with.items()):
            self._apply(self._session, {})

    def unreported(self) -> list[tuple[str, str]]:
        """Returns the settings to report to the client in ParameterStatus messages.

        A setting is included only if its value has changed since the previous call.
        """
        before, self._reported = self._reported, self.values
        if before is self.values:
            return []
        pairs = ((name, self.values[name.lower()]) for name in _REPORTED)
        return [(name, value) for name, value in pairs if before.get(name.lower()) != value]

    def _checked(self, name: str, value: str) -> str:
        if not _is_setting(name):
            raise self._unknown(name)
        if (name, value) != ("session_authorization", self._user):
            standard.check_value(name, value)
        return _named_zone(value) if name == "timezone" else standard.normalize_value(name, value)

    def _apply(self, session: dict[str, str | None], local: dict[str, str | None]) -> None:
        """Applies the values from SET (``session``) and from SET LOCAL (``local``).

        If any value is invalid, this raises an error and changes nothing.
        """
        changed = session | local
        if len(changed) > SETTINGS_MAX or any(
            len(name) + len(value or "") > SETTING_CHARACTERS_MAX for name, value in changed.items()
        ):
            raise PgError(
                State.LIMIT,
                f"a session may change at most {SETTINGS_MAX} settings, of at most "
                f"{SETTING_CHARACTERS_MAX} characters each",
            )
        given = self._initial | {name: text for name, text in changed.items() if text is not None}
        settings = own.DEFAULTS
        for name in given.keys() & _OWN:
            literal = given[name].replace("'", "''")
            settings = own.leading(f"SET {name} = '{literal}'").changed(settings)
        zone = checked_zone(settings.timezone)
        settings = dataclasses.replace(settings, timezone=zone or "UTC")
        self.timeout_s = _seconds(given.get("statement_timeout", "0")) or settings.timeout_s
        self.request = request_of(settings, None)
        shown = {name: _shown(getattr(settings, name)) for name in _OWN}
        self.values: dict[str, str] = standard.DEFAULTS | given | shown | standard.FIXED
        for name in standard.OF_TRANSACTIONS:
            default = self._begun_with.get(name, self.values[f"default_{name}"])
            self.values[name] = local.get(name) or default
        self.values["session_authorization"] = self._user
        self._session, self._local, self.zone = session, local, zone

    def _unknown(self, name: str) -> PgError:
        close = difflib.get_close_matches(
            name[:80].removeprefix("alder."), [*standard.DEFAULTS, *_OWN], n=1
        )
        hint = f"did you mean {close[0]}?" if close else "SHOW ALL lists them"
        return PgError(State.UNKNOWN_SETTING, f"there is no setting {name[:80]}; {hint}")


def _shown(value: object) -> str:
    if isinstance(value, bool):
        return "on" if value else "off"
    return ", ".join(value) if isinstance(value, tuple) else str(value or "")


def _seconds(text: str) -> float:
    match = re.fullmatch(r"(\d+(?:\.\d*)?) *(us|ms|s|min|h|d|)", text.strip())
    if match is None:
        raise PgError(
            State.INVALID_VALUE,
            "statement_timeout must be a number of milliseconds, or a duration like '30s'",
        )
    return min(float(match[1]) * _UNITS_S[match[2]], own.TIMEOUT_S_MAX)
