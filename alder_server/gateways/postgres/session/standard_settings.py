"""PostgreSQL's own settings, and the values that Alder accepts for them.

A value is accepted if it takes effect, or if ignoring it changes neither data nor a result.
"""

import re
from collections.abc import Mapping
from typing import Final, NamedTuple

from alder_server.gateways.postgres.errors import PgError, State

FIXED: Final = {
    "client_encoding": "UTF8", "datestyle": "ISO, MDY", "integer_datetimes": "on",
    "is_superuser": "off", "server_encoding": "UTF8", "server_version": "15.0",
    "server_version_num": "150000", "standard_conforming_strings": "on", "bytea_output": "hex",
    "max_identifier_length": "63", "max_index_keys": "32", "in_hot_standby": "off",
    "lc_collate": "C", "lc_ctype": "C", "role": "none", "session_authorization": "",
}  # fmt: skip
"""They can only be set to what they are."""
ISOLATION: Final = "transaction_isolation"
READ_ONLY: Final = "transaction_read_only"
TRANSACTION_DEFAULTS: Final = {
    f"default_{ISOLATION}": "read committed",
    f"default_{READ_ONLY}": "off",
}
OF_TRANSACTIONS: Final = (ISOLATION, READ_ONLY)
"""They last for one transaction, which begins with the values of their defaults."""
IGNORED: Final = {
    "application_name": "", "client_min_messages": "notice", "extra_float_digits": "1",
    "idle_in_transaction_session_timeout": "0", "idle_session_timeout": "0", "jit": "off",
    "lc_messages": "C", "lc_monetary": "C", "lc_numeric": "C", "lc_time": "C", "lock_timeout": "0",
    "row_security": "on", "search_path": '"$user", public', "synchronous_commit": "on",
    "transaction_timeout": "0", "work_mem": "4MB",
}  # fmt: skip
"""SHOW returns what was set, and nothing else depends on them."""
DEFAULTS: Final = (
    FIXED
    | TRANSACTION_DEFAULTS
    | {name.removeprefix("default_"): value for name, value in TRANSACTION_DEFAULTS.items()}
    | IGNORED
    | {"statement_timeout": "0", "intervalstyle": "postgres"}
)


class _Allowed(NamedTuple):
    pattern: str
    example: str


_ENGLISH: Final = _Allowed(r"(c|posix|en_us)(\.utf-?8)?|", "C")
_LEVELS: Final = _Allowed("read (un)?committed|repeatable read|serializable", "serializable")
_TRUE: Final = "on|true|yes|1"
_BOOLEAN: Final = _Allowed(f"{_TRUE}|off|false|no|0", "on")
_ALLOWED: Final[Mapping[str, _Allowed]] = {
    ISOLATION: _LEVELS,
    f"default_{ISOLATION}": _LEVELS,
    READ_ONLY: _BOOLEAN,
    f"default_{READ_ONLY}": _BOOLEAN,
    # With SQL_ASCII, PostgreSQL converts nothing either. asyncpg sends the quotes.
    "client_encoding": _Allowed(r"'?(utf[-_]?8|unicode|sql_ascii)'?", "UTF8"),
    "datestyle": _Allowed(r"(iso|mdy|us)(, *(iso|mdy|us))?|iso, *ymd", "ISO, MDY"),
    "standard_conforming_strings": _Allowed(_TRUE, "on"),
    "intervalstyle": _Allowed("postgres|postgres_verbose|sql_standard|iso_8601", "postgres"),
    "extra_float_digits": _Allowed("[123]", "1"),
    "lc_monetary": _ENGLISH,
    "lc_numeric": _ENGLISH,
    "lc_time": _ENGLISH,
    # postgres_fdw and pg_dump leave the schema out, and then qualify every name.
    "search_path": _Allowed(r"""(.*,)? *["']?(public|main)["']? *(,.*)?|pg_catalog|""", "public"),
}


def normalize_value(name: str, value: str) -> str:
    """The value as SHOW returns it."""
    if name.endswith(READ_ONLY) and name in _ALLOWED:
        return "on" if re.fullmatch(_TRUE, value.strip(), re.IGNORECASE) else "off"
    return value.strip().lower() if name.endswith(ISOLATION) and name in _ALLOWED else value


def check_value(name: str, value: str) -> None:
    """Raises PgError if Alder would behave differently from what a lowercase setting says."""
    if name in _ALLOWED:
        pattern, example = _ALLOWED[name]
    elif name in FIXED:
        pattern, example = re.escape(FIXED[name]), FIXED[name]
    else:
        return
    if not re.fullmatch(pattern, value.strip(), re.IGNORECASE):
        remedy = f"set it to '{example}', or leave it out"
        if name in ("role", "session_authorization"):
            remedy = "connect as the other user"
        raise PgError(
            State.NOT_SUPPORTED, f"Alder does not support {name} = {value[:80]!r}; {remedy}"
        )
