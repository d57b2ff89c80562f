"""Session settings: Alder's own, and the PostgreSQL settings that clients set or read."""

import dataclasses
import difflib
import re
from collections.abc import Mapping
from typing import Final

from alder.client import settings as own
from alder.client.cursor import request_of
from alder_common.sql.postgres_dialect import DATABASE
from alder_common.sql.zone_names import checked_zone
from alder_server.gateways.postgres.errors import PgError, State

SETTINGS_MAX: Final = 100
SETTING_CHARACTERS_MAX: Final = 16_000
_FIXED: Final = {
    "client_encoding": "UTF8", "datestyle": "ISO, MDY", "integer_datetimes": "on",
    "intervalstyle": "postgres", "is_superuser": "off", "server_encoding": "UTF8",
    "server_version": "15.0", "server_version_num": "150000", "standard_conforming_strings": "on",
    "bytea_output": "hex", "max_identifier_length": "63", "max_index_keys": "32",
    "transaction_isolation": "read committed", "default_transaction_isolation": "read committed",
    "transaction_read_only": "off", "default_transaction_read_only": "off", "in_hot_standby": "off",
    "lc_collate": "C", "lc_ctype": "C", "role": "none", "session_authorization": "",
}  # fmt: skip
_FREE: Final = {
    "application_name": "", "statement_timeout": "0", "search_path": '"$user", public',
    "extra_float_digits": "1", "client_min_messages": "notice", "lock_timeout": "0",
    "idle_in_transaction_session_timeout": "0", "idle_session_timeout": "0", "jit": "off",
    "transaction_timeout": "0", "row_security": "on", "synchronous_commit": "on", "work_mem": "4MB",
    "lc_messages": "C", "lc_monetary": "C", "lc_numeric": "C", "lc_time": "C",
}  # fmt: skip
"""Settings that clients may change. Only ``statement_timeout`` has an effect."""
_OWN: Final = frozenset(field.name for field in dataclasses.fields(own.Settings))
_REPORTED: Final = (
    "application_name", "client_encoding", "DateStyle", "default_transaction_read_only",
    "in_hot_standby", "integer_datetimes", "IntervalStyle", "is_superuser", "server_encoding",
    "server_version", "session_authorization", "standard_conforming_strings", "TimeZone",
)  # fmt: skip
_SAME: Final = {
    "utf-8": "utf8",
    "unicode": "utf8",
    "iso": "iso, mdy",
}
_UNITS_S: Final = {"us": 1e-6, "ms": 1e-3, "": 1e-3, "s": 1, "min": 60, "h": 3_600, "d": 86_400}
_OPTION: Final = re.compile(r"(?:^|\s)(?:-c\s*|--)([\w.-]+)=((?:\\.|\S)*)")
_OFFSET: Final = re.compile(r"(?:interval|utc|gmt|<.*>)?[+-]?([\d:.]+)[a-z ]*", re.IGNORECASE)
_POSITION: Final = "alder.position"
_CUSTOM: Final = re.compile(r"\w+(\.\w+)+")


def _is_setting(name: str) -> bool:
    """True if a lowercase name is a known setting, or a custom setting such as ``app.user``."""
    return name in _FIXED or name in _FREE or name in _OWN or bool(_CUSTOM.fullmatch(name))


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


class Settings:
    """The settings of one PostgreSQL session, which SET changes and SHOW reads.

    ``values`` maps each setting's name to its value. ``request`` is a query request with these
    settings filled in, which serves as a template. ``timeout_s`` is the timeout for each query.
    """

    def __init__(self, parameters: Mapping[str, str]) -> None:
        """Initializes the settings from the startup message. Unknown parameters are ignored."""
        given = {name.lower(): value for name, value in parameters.items()}
        for name, value in _OPTION.findall(given.get("options", "")):
            given[name.lower().replace("-", "_")] = re.sub(r"\\(.)", r"\1", value)
        self.is_postgres = parameters.get("database") == DATABASE
        # Drivers such as JDBC send the zone of their machine without being asked.
        if (zone := given.pop("timezone", None)) and self.is_postgres:
            given["timezone"] = _named_zone(zone)
        self._user = parameters["user"]
        self._initial = {name: value for name, value in given.items() if _is_setting(name)}
        self._reported: dict[str, str] = {}
        self._apply({}, {})

    def show(self, name: str) -> str:
        """Returns the value of a setting. Raises PgError if the setting is unknown."""
        if name not in self.values:
            raise self._unknown(name)
        return self.values[name]

    def change(self, name: str, value: str | None, local: bool = False) -> bool:
        """Changes a setting. A ``value`` of None resets the setting to its default.

        Returns false if the setting is read-only and ``value`` differs from its fixed value, or
        if a time zone is an offset other than zero.
        """
        if name == "timezone" and value and self.is_postgres:
            value = _named_zone(value)
        elif name == "timezone" and (offset := _OFFSET.fullmatch(value or "")):
            # Some drivers, such as Sequelize, set an offset by themselves. That must not fail.
            if offset[1].strip("0:."):
                return False
            value = "UTC"
        if name == "all" and value is None:
            self._apply({}, {})
        elif not _is_setting(name):
            raise self._unknown(name)
        elif name in _FIXED:
            return value is None or _SAME.get(value.lower(), value.lower()) == _FIXED[name].lower()
        elif local:
            self._apply(self._session, self._local | {name: value})
        else:
            others = {key: text for key, text in self._local.items() if key != name}
            self._apply(self._session | {name: value}, others)
        return True

    def report_position(self, position: str) -> None:
        """Sets ``alder.position``. Every write does, so this avoids rebuilding all settings."""
        if _POSITION in self._local or _POSITION not in self._session:
            self.change(_POSITION, position)
        elif len(_POSITION) + len(position) <= SETTING_CHARACTERS_MAX:
            self._session[_POSITION] = self.values[_POSITION] = position

    def end_transaction(self) -> None:
        """Discards the values set by SET LOCAL."""
        if self._local:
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
        settings = dataclasses.replace(settings, timezone=checked_zone(settings.timezone) or "UTC")
        self.timeout_s = _seconds(given.get("statement_timeout", "0")) or settings.timeout_s
        self.request = request_of(settings, None)
        shown = {name: _shown(getattr(settings, name)) for name in _OWN}
        self.values: dict[str, str] = _FREE | given | shown | _FIXED
        self.values["session_authorization"] = self._user
        self._session, self._local = session, local

    def _unknown(self, name: str) -> PgError:
        close = difflib.get_close_matches(name[:80], self.values, n=1)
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
