"""Real tools, which send their own catalog queries, against a server that requires a login."""

import asyncio
import os
import re
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from pathlib import Path
from uuid import UUID

import asyncpg
import jvm
import pandas
import psycopg
import pyarrow as pa
import pytest
import sqlalchemy as sa
from listening_server import listening
from sqlalchemy import orm
from waiting import eventually

from alder.errors import AlderError, Reason
from alder_server.gateways.postgres.catalog.service import SystemCatalog

pytestmark = pytest.mark.filterwarnings("error::UserWarning", "error::sqlalchemy.exc.SAWarning")

JDBC_VERSION = "42.7.15"
DAY = date(2026, 1, 31)
ODD = 'It\'s "odd"'
ORDERS = {
    "id": [1, 2],
    "item": ["tea", "100% rye"],
    "price": pa.array([Decimal("2.50"), Decimal("4.00")], pa.decimal128(9, 2)),
    "day": [DAY, None],
    "tags": [["hot", "a,b"], ["new"]],
    "sizes": [[1, 2], [3]],
    "buyer": [{"name": "ann"}, {"name": "bob"}],
}
COLUMNS = [*ORDERS, "_id", "_time"]
SQL_TYPES = ["bigint", "text", "numeric(9,2)", "date", "text[]", "bigint[]", "json", "text"]
SQL_TYPES += ["timestamp without time zone"]
TYPES = ["int8", "text", "numeric", "date", "_text", "_int8", "json", "text", "timestamp"]
VIEW = "SELECT id, item FROM orders WHERE price < 3"


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with listening(tmp_path_factory.mktemp("tools"), auth=True, http=False) as running:
        with running.connect() as connection:
            connection.create_collection("empty")
            for name, rows in {"orders": pa.table(ORDERS), "Odd": [{ODD: 1.5, "at": True}]}.items():
                connection.create_collection(name)
                token = connection.append(name, rows)
                connection.execute(f"SELECT 1 FROM {name}", min_positions=token).fetchall()
            connection.execute(f"CREATE VIEW cheap AS {VIEW}").fetchall()
        yield running


@pytest.fixture(autouse=True)
def _logged_in(server, monkeypatch):
    monkeypatch.setenv("PGPASSWORD", server.token)
    monkeypatch.setenv("ALDER_TOKEN", server.token)


def url(server, scheme="postgresql", user="admin") -> str:
    if scheme == "alder":
        return f"alder://{server.target}"
    return f"{scheme}://{user}@127.0.0.1:{server.pg_port}/alder"


@pytest.fixture
def ask(server):
    with psycopg.connect(url(server), autocommit=True) as connection:
        yield lambda *query: connection.execute(*query).fetchall()


@pytest.fixture(params=["alder", "postgresql+psycopg", "postgresql+psycopg2"])
def engine(server, request):
    made = sa.create_engine(url(server, request.param), pool_pre_ping=True)
    yield made
    made.dispose()


def output(*line) -> list[str]:
    ran = subprocess.run(line, capture_output=True, text=True, env=os.environ | {"LC_ALL": "C"})
    assert ran.returncode == 0, ran.stdout + ran.stderr
    return ran.stdout.splitlines()


TABLES = [f"public|{name}|table|admin" for name in ("Odd", "empty", "orders")]
DESCRIBED = [f"{name}|{kind}" for name, kind in zip(COLUMNS, SQL_TYPES, strict=True)]


@pytest.mark.parametrize(
    ("command", "lines"),
    [
        (r"\d", sorted([*TABLES, "public|cheap|view|admin"])),
        (r"\dt", TABLES),
        (r"\dt+ public.ord*", ["public|orders|table|admin|permanent"]),
        (r"\dv", ["public|cheap|view|admin"]),
        (r"\d orders", DESCRIBED),
        (r"\d+ orders", [f"{line}||||plain" for line in DESCRIBED]),
        (r"\d+ cheap", ["id|bigint||||plain", "item|text||||plain"]),
        (r"\d empty", ["_doc|json", *DESCRIBED[-2:]]),
        (r'\d "Odd"', [f"{ODD}|double precision", "at|boolean", *DESCRIBED[-2:]]),
        (r"\sv cheap", ["CREATE OR REPLACE VIEW public.cheap AS", VIEW]),
        (r"\dn", ["public|admin"]),
        (r"\du", ["admin||{}"]),
        (r"\df", []),
        (r"\dx", []),
    ],
)
def test_psql(psql, command, lines):
    assert psql(command) == lines


def test_psql_lists_the_database(psql):
    assert [line.split("|")[:3] for line in psql(r"\l")] == [["alder", "admin", "UTF8"]]


@pytest.fixture
def psql(server):
    if shutil.which("psql") is None:
        pytest.skip("PSQL TESTS SKIPPED: there is no psql. Install postgresql-client.")
    return lambda command: [
        one.rstrip("|") for one in output("psql", url(server), "-XAtc", command)
    ]


def test_sqlalchemy_reflects_and_queries(engine):
    found = sa.MetaData()
    found.reflect(engine, views=True)
    assert sorted(found.tables) == ["Odd", "cheap", "empty", "orders"]
    orders, odd = found.tables["orders"].c, found.tables["Odd"].c
    assert orders.keys() == COLUMNS
    kinds = [sa.BIGINT, sa.String, sa.Numeric, sa.DATE, sa.ARRAY, sa.ARRAY, sa.JSON, sa.String]
    for column, kind in zip(orders, [*kinds, sa.TIMESTAMP], strict=True):
        assert isinstance(column.type, kind), column
    assert (orders.price.type.precision, orders.price.type.scale) == (9, 2)
    with engine.connect() as connection:
        first = sa.select(orders).where(orders.day == DAY, orders.id.in_([1, 3]))
        row = (1, "tea", Decimal("2.50"), DAY, ["hot", "a,b"], [1, 2], {"name": "ann"})
        assert connection.execute(first).one()[:-2] == row
        second = sa.select(orders.buyer["name"].as_string()).order_by(orders.id).offset(1)
        assert connection.scalars(second).all() == ["bob"]
        rye = sa.select(orders.id / 4).where(orders.item.contains("0% r", autoescape=True)).limit(5)
        assert connection.scalars(rye).all() == [0.5]
        assert connection.execute(sa.select(odd[ODD], odd.at)).all() == [(1.5, True)]


def test_values_keep_their_types_through_the_dialect(server):
    values = [True, 0.1, Decimal("1.10"), "a\\b", b"\0", DAY, datetime(2026, 1, 31, 1), time(2)]
    values += [UUID(int=7), timedelta(days=1, seconds=1.5)]
    with sa.create_engine(url(server, "alder"), poolclass=sa.NullPool).connect() as connection:
        assert list(connection.execute(sa.select(*map(sa.literal, values))).one()) == values
        earlier = sa.literal(datetime(2026, 1, 31)) - timedelta(days=1)
        assert connection.scalar(sa.select(earlier)) == datetime(2026, 1, 30)
        assert connection.scalar(sa.select(sa.cast("0.1", sa.Float))) == 0.1
        assert repr(connection.scalar(sa.select(sa.literal(7) // 2))) == "3"
        parity = (sa.column("id") % 2).label("parity")
        groups = sa.select(parity).select_from(sa.table("orders")).group_by(parity).order_by(parity)
        assert connection.scalars(groups).all() == [0, 1]


def test_sqlalchemy_inspects(engine):
    inspector = sa.inspect(engine)
    assert inspector.default_schema_name in inspector.get_schema_names()
    assert inspector.get_view_names() == ["cheap"]
    assert inspector.get_view_definition("cheap") == VIEW
    assert not inspector.has_table("orders", "elsewhere")
    with pytest.raises(sa.exc.NoSuchTableError):
        inspector.get_columns("missing")


@pytest.mark.parametrize("driver", ["psycopg", "psycopg2"])
def test_sqlalchemy_in_the_dialect_of_postgres(server, driver):
    engine = sa.create_engine(url(server, f"postgresql+{driver}") + "_pg", poolclass=sa.NullPool)
    orders = sa.Table("orders", sa.MetaData(), autoload_with=engine).c
    assert orders.keys() == list(ORDERS)
    query = sa.select(orders.id // 2, orders.id / 2, orders.buyer["name"].as_string())
    with engine.connect() as connection:
        found = connection.execute(query.where(orders.buyer.contains({"name": "ann"})))
        assert found.all() == [(0, 0.5, "ann")]


def test_a_user_can_stop_only_their_own_statements(server, ask):
    with server.connect() as admin:
        secret = admin.access.create_token("eve").secret
    with (
        ThreadPoolExecutor(1) as thread,
        psycopg.connect(url(server)) as busy,
        psycopg.connect(url(server, user="eve"), password=secret) as eve,
    ):
        [pid] = busy.execute("SELECT pg_backend_pid()").fetchone()
        running = thread.submit(busy.execute, "SELECT sum(range) FROM range(1000000000000)")
        eventually(lambda: ask("SELECT pid FROM pg_stat_activity") == [(pid,)], "the query")
        stop = f"SELECT pg_cancel_backend({pid}), count(*) FROM pg_stat_activity"
        assert eve.execute(stop).fetchall() == [(False, 0)]
        assert ask(f"SELECT pg_cancel_backend({pid}) FROM pg_stat_activity WHERE pid = 0") == []
        assert ask(stop) == [(True, 1)]
        assert isinstance(running.exception(), psycopg.errors.QueryCanceled)


def test_sqlalchemy_maps_classes(engine):
    class Order(orm.declarative_base()):
        __tablename__ = "orders"
        id = sa.Column(sa.Integer, primary_key=True)
        item = sa.Column(sa.String)

    with orm.Session(engine) as session:
        assert session.get(Order, 1).item == "tea"
        assert session.query(Order).count() == 2


def test_pandas_reads_without_a_warning(engine):
    query = sa.text("SELECT buyer.name AS who FROM orders WHERE id > :id")
    assert pandas.read_sql(query, engine, params={"id": 1}).to_dict("list") == {"who": ["bob"]}
    assert pandas.read_sql("SELECT count(*) AS n FROM orders", engine).n.tolist() == [2]
    assert pandas.read_sql("cheap", engine).to_dict("list") == {"id": [1], "item": ["tea"]}


@pytest.mark.parametrize("text", ["ann:hush@{}", "hush@{}", "{}?token=hush"])
def test_urls_accept_no_secret(server, text):
    with pytest.raises(sa.exc.ArgumentError, match="ALDER_TOKEN") as refusal:
        sa.create_engine("alder://" + text.format(server.target))
    assert "hush" not in str(refusal.value)


def test_the_examples_of_the_manual(server):
    page = (Path(__file__).parents[3] / "docs/connect/tools.md").read_text()
    (code,) = re.findall(r"```python\n(.*?)```", page, re.DOTALL)
    assert "127.0.0.1:7700" in code
    names = {}
    exec(code.replace("127.0.0.1:7700", server.target), names)
    names["engine"].dispose()
    assert sorted(names["frame"].values.tolist()) == [["ann", 1], ["bob", 1]]
    assert names["items"] == ["tea"]


def test_asyncpg_looks_up_array_types_and_resets_pooled_connections(server):
    async def work():
        async with asyncpg.create_pool(url(server), min_size=1, max_size=1) as pool:
            assert await pool.fetchval("SELECT sizes FROM orders WHERE id = $1", 1) == [1, 2]
            oid = await pool.fetchval("SELECT oid FROM pg_class WHERE relname = $1", "cheap")
            names = (
                "SELECT array_agg(attname ORDER BY attnum) FROM pg_attribute WHERE attrelid = $1"
            )
            assert await pool.fetchval(names, oid) == ["id", "item"]

    asyncio.run(work())


@pytest.mark.parametrize("database", ["alder", "alder_pg"])
def test_jdbc(server, database):
    try:
        home = jvm.prepared(f"jdbc-{JDBC_VERSION}", [f"org.postgresql:postgresql:{JDBC_VERSION}"])
    except jvm.ToolsMissing as error:
        pytest.skip(f"JDBC TESTS SKIPPED: {error}. Install Java 25 and Maven.")
    program = str(Path(__file__).with_name("JdbcClient.java"))
    address = f"jdbc:postgresql://127.0.0.1:{server.pg_port}/{database}"
    types = TYPES if database == "alder" else [*TYPES[:-3], "jsonb"]
    assert dict(one.split("=") for one in output(*jvm.command(home, [], program, address))) == {
        "catalogs": f"[{database}]",
        "schemas": "[information_schema, pg_catalog, public]",
        "tables": "[Odd TABLE, empty TABLE, orders TABLE, cheap VIEW]",
        "columns": f"[{', '.join(map(' '.join, zip(COLUMNS, types, strict=False)))}]",
        "price": "[9 2]",
        **dict.fromkeys(["keys", "references", "indexes", "functions"], "[]"),
        **dict.fromkeys(["types", "keywords"], "true"),
        "session": "public true",
        "prepared": "[1 2.50 2026-01-31 [hot, a,b] int8]",
        "fetched": "499500",
        "transactions": "300 100 [200]",
    }


def test_statements_of_the_kind_that_grafana_sends(ask):
    assert ask("SELECT current_setting('server_version_num')::int / 7") == [(150_000 // 7,)]
    clocks = "current_date, CURRENT_TIMESTAMP, localtimestamp, localtime"
    [(day, now, local, time, _)] = ask(f"SELECT {clocks}, current_setting('timezone')")
    assert (day, local, time) == (now.date(), now.replace(tzinfo=None), now.time())
    assert ask("SELECT extversion FROM pg_extension") == []
    path = "string_to_array(current_setting('search_path'), ',')"
    searched = f"""
        SELECT CASE WHEN trim(parts[n]) <> '"$user"' THEN trim(parts[n]) ELSE user END
        FROM generate_series(array_lower({path}, 1), array_upper({path}, 1)) AS n, {path} parts"""
    assert ask(f"""
        SELECT quote_ident(table_name) AS "table" FROM information_schema.tables
        ORDER BY CASE WHEN table_schema IN ({searched}) THEN 1 END, 1 LIMIT 2
    """) == [('"Odd"',), ("cheap",)]
    assert ask(f"""
        SELECT column_name, data_type FROM information_schema.columns
        WHERE table_name = (parse_ident('public.cheap'))[array_length(parse_ident('a.b'), 1)]
        AND table_schema IN ({searched}) ORDER BY 1
    """) == [("id", "bigint"), ("item", "text")]
    assert ask("""
        SELECT floor(extract(epoch FROM day) / 300) * 300 AS "time", count(*) FROM orders
        WHERE _time BETWEEN '2020-01-01T00:00:00.5Z' AND '2999-01-01T00:00:00Z' AND id = 1
        GROUP BY 1 ORDER BY 1
    """) == [(1_769_817_600, 1)]


def test_statements_of_the_kind_that_metabase_sends(ask):
    assert ask("SELECT typname FROM pg_type WHERE oid IN (SELECT enumtypid FROM pg_enum)") == []
    tables = """
        SELECT "t"."relname", nullif(s.n_live_tup, 0), has_table_privilege(t.oid, 'UPDATE'),
            has_any_column_privilege(current_user, t.oid, 'SELECT')
        FROM "pg_catalog"."pg_class" AS "t" JOIN pg_namespace ON pg_namespace.oid = relnamespace
        LEFT JOIN pg_stat_user_tables s ON s.relname = t.relname
        LEFT JOIN pg_description ON objoid = t.oid AND classoid = 'pg_class'::regclass
        WHERE nspname !~ '^pg_' AND t.relname IN (%s)"""
    assert ask(tables, ["orders"]) == [("orders", None, False, True)]
    assert ask("""
        SELECT format('%s', udt_name), constraint_name, is_identity, col_description(
            CAST(format('%I.%I', f.table_schema, f.table_name) AS regclass)::oid, 1)
        FROM "information_schema"."columns" f
        LEFT JOIN information_schema.key_column_usage USING (column_name)
        WHERE f.table_name = 'orders' ORDER BY f.ordinal_position
    """) == [(name, None, "NO", None) for name in TYPES]
    assert ask("""-- a remark
        SELECT CAST(date_trunc('month', "public"."orders"."day") AS date) AS "day", count(*)
        FROM "public"."orders" WHERE "public"."orders"."day" < now() + INTERVAL '100 year'
        GROUP BY CAST(date_trunc('month', "public"."orders"."day") AS date)
    """) == [(date(2026, 1, 1), 1)]


def test_a_user_sees_only_what_was_granted_and_nothing_after_a_revocation(server, ask):
    columns = "SELECT DISTINCT attrelid::regclass FROM pg_attribute"
    assert len(ask(columns)) == 4
    ((oid,),) = ask("SELECT 'orders'::regclass::oid")
    with server.connect() as admin:
        admin.access.grant("reader", "query", "cheap")
        admin.access.grant("reader", "append", "Odd")
        token = admin.access.create_token("ann", roles=["reader"])
        with psycopg.connect(
            url(server, user="ann"), password=token.secret, autocommit=True
        ) as ann:
            assert ann.execute(columns).fetchall() == [("cheap",)]
            tables = "SELECT relname, has_table_privilege(oid, 'select') FROM pg_class ORDER BY 1"
            assert ann.execute(tables).fetchall() == [("Odd", False), ("cheap", True)]
            hidden = f"SELECT to_regclass('orders'), {oid}::regclass, current_user"
            assert ann.execute(hidden).fetchall() == [(None, str(oid), "ann")]
            admin.access.revoke_token(token.token_id)
            with pytest.raises(psycopg.OperationalError):
                ann.execute("SELECT version()")


def test_unavailable_collections_fail_only_statements_that_list_their_columns(server, monkeypatch):
    async def columns_of(catalog, relation, is_postgres, real=SystemCatalog._columns):
        if relation.name in {"Odd", "empty"}:
            raise AlderError(Reason.UNAVAILABLE, f"{relation.name} is away")
        return await real(catalog, relation, is_postgres)

    monkeypatch.setattr(SystemCatalog, "_columns", columns_of)
    sql, warnings = (
        "SELECT column_name FROM information_schema.columns WHERE table_name LIKE %s",
        [],
    )
    with psycopg.connect(url(server), autocommit=True) as connection:
        connection.add_notice_handler(lambda notice: warnings.append(notice.message_primary))
        assert connection.execute(sql, ["cheap"]).fetchall() == [("id",), ("item",)]
        assert warnings == ["the columns of Odd and of 1 more are left out: Odd is away"]
        for pattern, away in {"%": "Odd", "Odd": "Odd", "empty": "empty"}.items():
            with pytest.raises(psycopg.Error, match=f"{away} is away"):
                connection.execute(sql, [pattern])
    engine = sa.create_engine(url(server, "postgresql+psycopg"), poolclass=sa.NullPool)
    assert sa.Table("orders", sa.MetaData(), autoload_with=engine).columns.keys() == COLUMNS
