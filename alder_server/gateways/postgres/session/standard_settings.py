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
OF_TRANSACTIONS: Final = {
    "transaction_isolation": "read committed", "default_transaction_isolation": "read committed",
    "transaction_read_only": "off", "default_transaction_read_only": "off",
}  # fmt: skip
"""They stay as they are, with a warning."""
IGNORED: Final = {
    "application_name": "", "client_min_messages": "notice", "extra_float_digits": "1",
    "idle_in_transaction_session_timeout": "0", "idle_session_timeout": "0", "jit": "off",
    "lc_messages": "C", "lc_monetary": "C", "lc_numeric": "C", "lc_time": "C", "lock_timeout": "0",
    "row_security": "on", "search_path": '"$user", public', "synchronous_commit": "on",
    "transaction_timeout": "0", "work_mem": "4MB",
}  # fmt: skip
"""SHOW returns what was set, and nothing else depends on them."""
DEFAULTS: Final = (
    FIXED | OF_TRANSACTIONS | IGNORED | {"statement_timeout": "0", "intervalstyle": "postgres"}
)


class _Allowed(NamedTuple):
    pattern: str
    example: str


_ENGLISH: Final = _Allowed(r"(c|posix|en_us)(\.utf-?8)?|", "C")
_ALLOWED: Final[Mapping[str, _Allowed]] = {
    # With SQL_ASCII, PostgreSQL converts nothing either. asyncpg sends the quotes.
    "client_encoding": _Allowed(r"'?(utf[-_]?8|unicode|sql_ascii)'?", "UTF8"),
    "datestyle": _Allowed(r"(iso|mdy|us)(, *(iso|mdy|us))?|iso, *ymd", "ISO, MDY"),
    "standard_conforming_strings": _Allowed("on|true|yes|1", "on"),
    "intervalstyle": _Allowed("postgres|postgres_verbose|sql_standard|iso_8601", "postgres"),
    "extra_float_digits": _Allowed("[123]", "1"),
    "lc_monetary": _ENGLISH,
    "lc_numeric": _ENGLISH,
    "lc_time": _ENGLISH,
    # postgres_fdw and pg_dump leave the schema out, and then qualify every name.
    "search_path": _Allowed(r"""(.*,)? *["']?(public|main)["']? *(,.*)?|pg_catalog|""", "public"),
}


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
