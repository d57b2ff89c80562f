"""PostgreSQL's system functions, such as ``current_setting``, for system catalog queries.

They are written in Python because most of them need the caller's session data. DuckDB passes the
arguments as text, and casts the text result to the function's result type.
"""

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

import orjson

from alder import __version__
from alder.common_errors import invalid
from alder.errors import AlderError, Reason
from alder.sql.tokens import name_of, tokens
from alder_server.gateways.postgres.catalog.model import Relation, SessionInfo, oids_of
from alder_server.gateways.postgres.catalog.tables import INPUTS
from alder_server.gateways.postgres.catalog.type_names import TYPE_OIDS, format_type

_NAMESPACES: Final = {"pg_catalog": 11, "public": 2200, "information_schema": 13000}
_SYSTEM_OIDS: Final = oids_of(INPUTS)
_SETTINGS: Final = {
    "default_table_access_method": "heap",
    "jit": "off",
    "max_index_keys": "32",
    "search_path": "public",
}
"""Settings that are offered in addition to the session's, because some drivers require them."""
_CHANGES_MAX: Final = 100


class Context:
    """The session and relations that system functions see during one query.

    ``keywords`` are the words that must be quoted when used as identifiers.
    """

    def __init__(
        self, session: SessionInfo, relations: Sequence[Relation], keywords: frozenset[str]
    ) -> None:
        self.session = session
        self.settings = _SETTINGS | {key.lower(): text for key, text in session.settings.items()}
        self.cancelled: set[str] = set()
        self.changed_settings: list[tuple[str, str | None, bool]] = []
        self._keywords = keywords
        self._oids = _SYSTEM_OIDS | {one.name: one.oid for one in relations}
        self._names = {oid: name for name, oid in self._oids.items()}
        self._unreadable = {one.oid for one in relations if not one.readable}
        self._definitions = {one.oid: one.definition for one in relations}

    def call(self, name: str, arguments: Sequence[str | None]) -> str | None:
        """Calls a system function by name and returns its result as text. Raises AlderError."""
        function = FUNCTIONS[name]
        if None in arguments[:1]:
            return None
        try:
            result = function.compute(self, *arguments)
        except (TypeError, ValueError, IndexError) as error:
            raise invalid(f"{name} does not take the arguments {list(arguments)}") from error
        return result if result is None or isinstance(result, str) else _json(result)

    def current_setting(self, name: str, missing_ok: str = "false") -> str | None:
        if name.lower() not in self.settings and missing_ok != "true":
            raise invalid(f"there is no setting {name!r}")
        return self.settings.get(name.lower())

    def set_config(self, name: str, value: str | None, is_local: str | None) -> str:
        if len(self.changed_settings) >= _CHANGES_MAX:
            raise invalid(f"a statement may call set_config {_CHANGES_MAX} times; split it")
        local = (is_local or "").lower() in ("true", "t", "on", "yes", "1")
        self.changed_settings.append((name.lower(), value, local))
        self.settings[name.lower()] = value or ""
        return value or ""

    def pg_cancel_backend(self, pid: str, _timeout: str = "") -> bool:
        is_running = any(one[0] == int(pid) for one in self.session.activity)
        if is_running:
            self.cancelled.add(pid)
        return is_running

    def version(self) -> str:
        return f"PostgreSQL {self.settings['server_version']} (Alder {__version__})"

    def quote_ident(self, name: str) -> str:
        plain = re.fullmatch(r"[a-z_][a-z0-9_]*", name) and name not in self._keywords
        return name if plain else _quoted(name, '"')

    def format(self, template: str, *values: str | None) -> str:
        waiting = list(values)

        def filled(found: re.Match[str]) -> str:
            match found[1]:
                case "%":
                    return "%"
                case "s":
                    return waiting.pop(0) or ""
                case "I":
                    return self.quote_ident(waiting.pop(0) or "")
                case "L":
                    return "NULL" if (text := waiting.pop(0)) is None else _quoted(text, "'")
            raise ValueError(found[0])

        return re.sub("%(.?)", filled, template)

    def to_regclass(self, text: str) -> int | None:
        if text.isdecimal():
            return int(text)
        *qualifier, name = _parse_ident(text)
        return self._oids.get(name) if set(qualifier[-1:]) <= _NAMESPACES.keys() else None

    def regclass(self, text: str) -> int:
        if (oid := self.to_regclass(text)) is None:
            raise AlderError(Reason.UNKNOWN_COLLECTION, f"there is no collection or view {text}")
        return oid

    def regclassout(self, oid: str) -> str:
        return self.quote_ident(self._names[int(oid)]) if int(oid) in self._names else oid

    def has_table_privilege(self, *arguments: str) -> bool:
        *_user, table, privilege = arguments
        return _is_reading(self, privilege) and self.regclass(table) not in self._unreadable

    def pg_get_viewdef(self, view: str, _pretty: str = "") -> str | None:
        return self._definitions.get(self.regclass(view))


def _json(value: object) -> str:
    return orjson.dumps(value).decode()


def _quoted(text: str, sign: str) -> str:
    return sign + text.replace(sign, sign * 2) + sign


def _parse_ident(text: str) -> list[str]:
    parts = (one for one in tokens(text) if one.text != ".")
    return [one.text.lower() if one.word else name_of(one) or one.text for one in parts]


def _oid_in(oids: Mapping[str, int]) -> Callable[[Context, str], int | None]:
    return lambda _, text: (
        int(text) if text.isdecimal() else oids.get(text.removeprefix("pg_catalog.").lower())
    )


def _namespace_name(_: Context, oid: str) -> str:
    return next((name for name, one in _NAMESPACES.items() if one == int(oid)), oid)


def _is_reading(_: Context, *arguments: str) -> bool:
    return re.search("select|usage|connect", arguments[-1], re.IGNORECASE) is not None


@dataclass(frozen=True, slots=True)
class Function:
    """The definition of an emulated PostgreSQL system function.

    ``compute`` is the implementation, which takes a :class:`Context` and the function's arguments.
    ``result`` is the DuckDB type of the return value. ``reads`` is an input table that it needs.
    """

    compute: Callable[..., object]
    result: str = "text"
    reads: str = ""
    has_effect: bool = False


def _each(names: str, function: Function) -> dict[str, Function]:
    return dict.fromkeys(names.split(), function)


FUNCTIONS: Final[Mapping[str, Function]] = {
    "version": Function(Context.version),
    "current_setting": Function(Context.current_setting),
    "set_config": Function(Context.set_config, has_effect=True),
    "current_schema": Function(lambda _: "public"),
    "current_schemas": Function(
        lambda _, implicit: ["pg_catalog", "public"] if implicit == "true" else ["public"], "text[]"
    ),
    "pg_backend_pid": Function(lambda context: context.session.pid, "int"),
    "pg_my_temp_schema": Function(lambda _: 0, "uint32"),
    "pg_partition_ancestors": Function(lambda *_: None, "uint32"),
    **_each(
        "pg_cancel_backend pg_terminate_backend",
        Function(Context.pg_cancel_backend, "bool", reads="activity", has_effect=True),
    ),
    "pg_get_viewdef": Function(Context.pg_get_viewdef, reads="relations"),
    "format_type": Function(lambda _, oid, modifier: format_type(int(oid), int(modifier or -1))),
    "format": Function(Context.format),
    "quote_ident": Function(Context.quote_ident),
    "quote_literal": Function(lambda _, text: _quoted(text, "'")),
    "parse_ident": Function(lambda _, text: _parse_ident(text), "text[]"),
    "regclass": Function(Context.regclass, "uint32", reads="relations"),
    "to_regclass": Function(Context.to_regclass, "uint32", reads="relations"),
    "regclassout": Function(Context.regclassout, reads="relations"),
    "regtypeout": Function(lambda _, oid: format_type(int(oid))),
    "regnamespaceout": Function(_namespace_name),
    "regproc": Function(lambda _, name: name.removeprefix("pg_catalog.")),
    **_each("regtype to_regtype", Function(_oid_in(TYPE_OIDS), "uint32")),
    **_each("regnamespace to_regnamespace", Function(_oid_in(_NAMESPACES), "uint32")),
    **_each("current_database current_catalog", Function(lambda one: one.session.database)),
    **_each(
        "user current_user current_role session_user pg_get_userbyid",
        Function(lambda context, *_: context.session.user),
    ),
    **_each(
        "pg_encoding_to_char pg_client_encoding getdatabaseencoding", Function(lambda *_: "UTF8")
    ),
    **_each(
        "has_table_privilege has_any_column_privilege",
        Function(Context.has_table_privilege, "bool", reads="relations"),
    ),
    **_each("has_schema_privilege has_database_privilege", Function(_is_reading, "bool")),
    **_each(
        "pg_table_is_visible pg_type_is_visible pg_function_is_visible pg_collation_is_visible",
        Function(lambda *_: True, "bool"),
    ),
    **_each(
        "pg_is_other_temp_schema pg_is_in_recovery pg_relation_is_publishable",
        Function(lambda *_: False, "bool"),
    ),
    **_each(
        "pg_table_size pg_relation_size pg_total_relation_size pg_indexes_size pg_database_size",
        Function(lambda *_: None, "int8"),
    ),
    **_each(
        "obj_description col_description shobj_description pg_get_expr pg_get_constraintdef "
        "pg_get_indexdef pg_get_serial_sequence pg_get_partkeydef pg_get_statisticsobjdef_columns "
        "pg_get_function_result pg_get_function_arguments pg_advisory_unlock_all",
        Function(lambda *_: None),
    ),
}
BARE: Final = frozenset(
    {"user", "current_user", "current_role", "session_user", "current_schema", "current_catalog"}
)
"""Functions that are called without parentheses."""
