"""Runs generated forms on Alder, over gRPC and the PostgreSQL port, and checks them in DuckDB."""

import json
import math
import random
import re
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import ExitStack
from itertools import cycle
from pathlib import Path
from typing import Any, Final, NamedTuple

import duckdb
import psycopg
from psycopg.types.string import TextLoader

from alder.client import Connection
from bench.generators import visits
from bench.queries import forms
from bench.queries.forms import EVENTS, PRODUCTS, SAVED_QUERY, TENANT_VIEW, Form

GRPC: Final = "gRPC"
POSTGRES: Final = "PostgreSQL port"
PROTOCOLS: Final = (GRPC, POSTGRES)
_PAGES: Final = 3
_ROLE: Final = "tenants"
_APPLICATION: Final = "application"
_SCALARS: Final = {
    "id": "BIGINT",
    "amount": "DOUBLE",
    "page.ms": "BIGINT",
    "device.serial": "BIGINT",
    "device.mobile": "BOOLEAN",
} | dict.fromkeys(
    ("ts", "tenant", "kind", "product", "request", "coupon", "account.id", "account.plan",
     "page.path", "page.referrer.host"),
    "VARCHAR",
)  # fmt: skip
_NESTED_PATH: Final = re.compile(r"\b(?:account|device|page)(?:\.\w+)+")


class Call(NamedTuple):
    """One run of a form. ``tenant`` is the reader of a tenant view, and else None."""

    form: Form
    users: Sequence[int]
    page: int
    tenant: int | None

    @property
    def arguments(self) -> list[str | int]:
        """The values that change from run to run."""
        return self.form.arguments(self.users, self.page)

    def sql(self, time: str = "ts") -> str:
        """The SELECT with its values as literals."""
        return self.form.sql([*map(forms.literal, self.arguments)], time)


class Result(NamedTuple):
    """A query's result, as the client returned it."""

    names: Sequence[str]
    rows: Sequence[Sequence[Any]]


class Calls:
    """Draws new values for each run of a form."""

    def __init__(self, size: visits.Size, seed: int) -> None:
        self._size, self._rng = size, random.Random(seed)
        self._users: dict[int | None, Iterator[int]] = {}

    def draw(self, form: Form, tenant: int) -> Call:
        """A user is repeated only after all others, or all others of the tenant, have been read."""
        reader = tenant if form.wrapper == TENANT_VIEW else None
        if reader not in self._users:
            users = range(self._size.users)
            own = users if reader is None else users[reader :: self._size.tenants]
            self._users[reader] = cycle(self._rng.sample(own, len(own)))
        drawn = [next(self._users[reader]) for _ in range(forms.SELECTORS[form.selector].users)]
        return Call(form, drawn, self._rng.randrange(_PAGES), reader)


def define(admin: Connection, all_forms: Sequence[Form]) -> None:
    """Creates the keyed collection, views, saved queries and roles, once the events are loaded."""
    admin.execute(
        f"CREATE TABLE {PRODUCTS} (code text, title text, brand text) WITH (key = 'code')"
    )
    token = admin.append(PRODUCTS, visits.products())
    admin.execute(f"SELECT count(*) FROM {PRODUCTS}", min_positions=token).fetchall()
    for name, sql in forms.VIEWS.items():
        admin.execute(f"CREATE VIEW {name} AS {sql}")
    for form in all_forms:
        if form.wrapper == SAVED_QUERY:
            count = len(form.arguments(range(forms.SELECTORS[form.selector].users), 0))
            names = [f"value_{number}" for number in range(count)]
            select = form.sql([f"${name}" for name in names])
            admin.execute(f"CREATE QUERY {form.name}({', '.join(names)}) AS {select}")
    admin.access.grant(_APPLICATION, "query")
    for table in (forms.WRAPPERS[TENANT_VIEW], PRODUCTS):
        admin.access.grant(_ROLE, "query", on=table)


class Clients:
    """The connections to one server: one for each reader and protocol, opened on first use."""

    def __init__(self, admin: Connection, connect: Callable[..., Connection], pg_port: int) -> None:
        """``connect`` opens a gRPC connection, given an access token as ``token``."""
        self._admin, self._connect, self._pg_port = admin, connect, pg_port
        self._connections: dict[tuple[str, int | None], Any] = {}
        self._stack = ExitStack()

    def run(self, protocol: str, call: Call) -> Result:
        """Runs the call and fetches its rows."""
        form, cursor = call.form, self._connection(protocol, call.tenant).cursor()
        has_parameters = form.values == "parameters"
        if form.wrapper == SAVED_QUERY and has_parameters and protocol == GRPC:
            cursor.callproc(form.name, call.arguments)
        elif form.wrapper == SAVED_QUERY:
            cursor.execute(f"EXECUTE {form.name}({', '.join(map(forms.literal, call.arguments))})")
        elif has_parameters:
            cursor.execute(form.sql(), call.arguments)
        else:
            cursor.execute(call.sql())
        rows = cursor.fetchall()
        return Result([column[0] for column in cursor.description], rows)

    def close(self) -> None:
        """Closes all connections."""
        self._stack.close()

    def _connection(self, protocol: str, tenant: int | None) -> Any:
        if (protocol, tenant) not in self._connections:
            user = _APPLICATION if tenant is None else visits.tenant_name(tenant)
            role = _APPLICATION if tenant is None else _ROLE
            token = self._admin.access.create_token(user, [role]).secret
            opened = self._connect(token=token) if protocol == GRPC else self._sign_in(user, token)
            self._connections[protocol, tenant] = self._stack.enter_context(opened)
        return self._connections[protocol, tenant]

    def _sign_in(self, user: str, token: str) -> psycopg.Connection[Any]:
        connection = psycopg.connect(
            host="127.0.0.1", port=self._pg_port, user=user, password=token, dbname="alder",
            autocommit=True, cursor_factory=psycopg.RawCursor,
        )  # fmt: skip
        # As over gRPC, JSON stays text, so that the times do not include parsing it.
        connection.adapters.register_loader("json", TextLoader)
        return connection


class Reference:
    """DuckDB over the same JSON lines, with a column for each path that the forms name."""

    def __init__(self, path: Path, users: Collection[int] | None = None) -> None:
        """With ``users``, it keeps only their events, which saves memory and time."""
        self._database = database = duckdb.connect(config={"threads": 2})
        database.execute("SET TimeZone = 'UTC'")
        lines = "SELECT json AS _doc FROM read_ndjson_objects($path)"
        values: dict[str, object] = {"path": str(path)}
        if users is not None:
            lines += " WHERE (json ->> '$.account.id') IN (SELECT unnest($accounts))"
            values["accounts"] = [*map(visits.account_id, users)]
        columns = [
            f"(_doc ->> '$.{name}')::{kind} AS \"{name}\"" for name, kind in _SCALARS.items()
        ]
        columns += [
            f"_doc -> '$.{name}' AS \"{name}\""
            for name in ("account", "device", "page", "page.referrer", "items")
        ]
        database.execute(
            f"CREATE TABLE {EVENTS} AS SELECT {', '.join(columns)}, "
            f"(_doc -> '$.tags')::VARCHAR[] AS tags, _doc FROM ({lines})",
            values,
        )
        database.execute(
            f"CREATE TABLE {PRODUCTS} AS SELECT unnest($1, recursive := true)", [visits.products()]
        )
        for name, sql in forms.VIEWS.items():
            database.execute(f"CREATE VIEW {name} AS {_in_duckdb(sql)}")

    def run(self, call: Call) -> Result:
        """The expected result of a call."""
        if call.tenant is not None:
            self._database.execute(f"SET VARIABLE reader = '{visits.tenant_name(call.tenant)}'")
        cursor = self._database.execute(_in_duckdb(call.sql(time="ts::TIMESTAMP")))
        names = [column[0] for column in cursor.description]
        # In Alder, `*` has neither the nested paths nor the document.
        is_star = call.form.projection == "*"
        kept = [n for n, name in enumerate(names) if not is_star or not re.search(r"\.|_doc", name)]
        return Result(
            [names[n] for n in kept], [[row[n] for n in kept] for row in cursor.fetchall()]
        )

    def difference(self, call: Call, result: Result) -> str | None:
        """Describes the first row in which the result is not DuckDB's. None if it is equal."""
        actual, expected = (_comparable(one, call.form) for one in (result, self.run(call)))
        if len(actual) != len(expected):
            return f"{call.sql()} returned {len(actual)} rows, expected {len(expected)}"
        for row, expected_row in zip(actual, expected, strict=True):
            names = sorted(row.keys() | expected_row.keys())
            if wrong := [n for n in names if not _equal(row.get(n, ...), expected_row.get(n, ...))]:
                values = [
                    {name: one.get(name, ...) for name in wrong} for one in (row, expected_row)
                ]
                return f"{call.sql()} returned {values[0]}, expected {values[1]}"
        return None

    def close(self) -> None:
        """Frees the database."""
        self._database.close()


def _in_duckdb(sql: str) -> str:
    sql = sql.replace("items[1].sku::VARCHAR", "(items ->> '$[0].sku')")
    sql = sql.replace("current_user", "getvariable('reader')")
    return _NESTED_PATH.sub(r'"\g<0>"', sql)


def _comparable(result: Result, form: Form) -> list[dict[str, Any]]:
    """The rows by column name, with JSON in one notation. Unordered rows are sorted by key."""
    names = [name.rpartition(".")[2] for name in result.names]
    rows = [
        {
            name: _normalize_json(value) if name in forms.JSON_COLUMNS else value
            for name, value in zip(names, row, strict=True)
        }
        for row in result.rows
    ]
    if not form.is_ordered:
        rows.sort(key=lambda row: repr(row.get("id", row.get("kind"))))
    return rows


def _normalize_json(value: object) -> str:
    """Removes differences of whitespace and escaping, but keeps the order of keys, and 1.0."""
    return json.dumps(json.loads(value) if isinstance(value, str) else value)


def _equal(actual: object, expected: object) -> bool:
    if isinstance(actual, float) and isinstance(expected, float):
        # A sum depends on the order in which its values are added.
        return math.isclose(actual, expected, rel_tol=1e-12)
    return type(actual) is type(expected) and actual == expected
