"""Programs that generate PostgreSQL's SQL, against the database `alder_pg`.

Each is installed once into the user's cache. The large ones run only with `--long`.
"""

import json
import os
import subprocess
import sys
import zlib
from datetime import UTC, datetime, timedelta
from pathlib import Path

import conda_forge
import jvm
import numpy
import pandas
import pyarrow as pa
import pytest
import sqlalchemy as sa
from listening_server import listening
from postgres_client import real_postgres

PROGRAMS = Path(__file__).with_name("programs")
LIGHT = (
    "adbc-driver-postgresql==1.13.0 ibis-framework[postgres]==12.0.0 packaging "
    "pgcli==4.7.1 psycopg[binary]"
)
SUPERSET = (
    "apache-superset==6.1.0 psycopg2-binary rich cachetools flask==2.3.3 flask-caching==2.3.1 "
    "flask-appbuilder<5.1 flask-limiter<4 flask-sqlalchemy==2.5.1 flask-babel<4"
)
DBT = "dbt-core<1.10 dbt-postgres==1.9.*"
START = datetime(2026, 3, 1, tzinfo=UTC)
EVENTS = [
    {
        "id": n,
        "ts": START + timedelta(minutes=n),
        "path": ("a_b", "axb")[n % 2],
        "ms": n * 10,
        "meta": {"n": n},
    }
    for n in range(100)
]
COLUMNS = list(EVENTS[0])


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    codes = [{"code": one} for one in (200, 404, "none")]
    with listening(tmp_path_factory.mktemp("programs"), http=False) as running:
        with running.connect() as connection:
            for name, rows in {"events": pa.Table.from_pylist(EVENTS), "codes": codes}.items():
                connection.create_collection(name)
                token = connection.append(name, rows)
                connection.execute(f"SELECT 1 FROM {name}", min_positions=token).fetchall()
        yield running


@pytest.fixture
def url(server):
    return f"postgresql://admin@127.0.0.1:{server.pg_port}/alder_pg"


def output(*line, **variables):
    # These programs need other versions of some packages than Alder's constraints allow.
    usual = {name: value for name, value in os.environ.items() if "CONSTRAINT" not in name}
    ran = subprocess.run(line, capture_output=True, text=True, env=usual | variables, timeout=900)
    assert ran.returncode == 0, (ran.stdout + ran.stderr)[-3000:]
    return ran.stdout.splitlines()


def python_with(packages):
    def install(home):
        python = sys.executable
        if packages in (SUPERSET, DBT):  # Neither runs on a newer Python.
            python = conda_forge.installed("python", "3.12") / "python"
        output(python, "-m", "venv", home)
        output(home / "bin/python", "-m", "pip", "install", "--no-compile", *packages.split())

    name = f"python-{sys.implementation.cache_tag}-{zlib.crc32(packages.encode()):x}"
    return jvm.cached(name, install) / "bin/python"


def report(packages, program, url, **variables):
    return json.loads(output(python_with(packages), PROGRAMS / program, url, **variables)[-1])


def test_adbc(url):
    assert report(LIGHT, "with_adbc.py", url) == {
        "bucket": [[3]],
        "types": ["int64", "timestamp[us, tz=UTC]", "string", "int64"],
        "row": [EVENTS[7] | {"ts": "2026-03-01 00:07:00+00:00", "meta": '{"n":7}'}],
        "listed": COLUMNS,
    }


def test_ibis(url):
    assert report(LIGHT, "with_ibis.py", url) == {
        "listed": True,
        "shape": [100, 5],
        "hours": [["2026-03-01 00:00:00", 15, 110], ["2026-03-01 01:00:00", 20, 197.5]],
    }


def test_pgcli(url):
    assert list(report(LIGHT, "with_pgcli.py", url).values()) == [COLUMNS, [100], COLUMNS]


def test_node_postgres_outside_utc(url):
    def install(home):
        output("npm", "install", "--prefix", home, "--ignore-scripts", "--no-audit", "pg@8.23.1")

    modules = jvm.cached("node-postgres-8.23.1", install) / "node_modules"
    [line] = output(
        "node", PROGRAMS / "node_postgres.js", url, NODE_PATH=modules, TZ="Asia/Kolkata"
    )
    assert json.loads(line) == {
        "ts": "2026-03-01T00:07:00.000Z",
        "meta": {"n": 7},
        "same": [{"id": 7}],
        "listed": [{"id": 2}, {"id": 3}],
        "codes": [{"code": 404}],
    }


def test_postgres_fdw(server):
    with real_postgres() as connect, connect() as pg:
        pg.execute(f"""
            CREATE EXTENSION postgres_fdw;
            CREATE SERVER alder FOREIGN DATA WRAPPER postgres_fdw
                OPTIONS (host '127.0.0.1', port '{server.pg_port}', dbname 'alder_pg');
            CREATE USER MAPPING FOR CURRENT_USER SERVER alder;
            IMPORT FOREIGN SCHEMA public LIMIT TO (events) FROM SERVER alder INTO public""")
        for condition, count in {
            "ms / 100 = 3": 10,
            r"path LIKE 'a\_b' AND id IN (1, 2, 4)": 2,
            "ts >= '2026-03-01 02:30+01'": 10,
            "meta ->> 'n' = '5' OR meta @> '{\"n\": 6}'": 2,
            "extract(minute FROM ts AT TIME ZONE 'UTC') = 5": 2,
        }.items():
            assert pg.execute(f"SELECT count(*) FROM events WHERE {condition}").fetchone() == (
                count,
            )
        assert pg.execute("SELECT * FROM events ORDER BY id DESC").fetchone() == (
            *EVENTS[-1].values(),
        )


@pytest.mark.parametrize("driver", ["psycopg", "psycopg2"])
def test_pandas_to_sql(url, driver):
    rng = numpy.random.default_rng(1)
    frame = pandas.DataFrame(EVENTS).drop(columns="meta")
    frame["Any Size"] = rng.random(100) * 10.0 ** rng.integers(-20, 20, 100)
    frame["even"], frame["day"] = frame.id % 2 == 0, frame.ts.dt.date
    frame.loc[3, ["Any Size", "path", "ts"]] = None
    engine = sa.create_engine(url.replace(":", f"+{driver}:", 1), poolclass=sa.NullPool)
    frame[:5].to_sql("frame", engine, index=False, if_exists="replace")
    frame[:40].set_index("id").to_sql("frame", engine, if_exists="replace")
    frame[40:].to_sql("frame", engine, index=False, if_exists="append", method="multi")
    found = pandas.read_sql("SELECT * FROM frame ORDER BY id", engine)
    pandas.testing.assert_frame_equal(found, frame, check_exact=True)


@pytest.mark.long
def test_dbt_builds_again_with_every_kind_of_model(server, tmp_path):
    target = {"type": "postgres", "host": "127.0.0.1", "port": server.pg_port, "user": "admin"}
    target |= {"password": "", "dbname": "alder_pg", "schema": "public"}
    unique_id = {"name": "id", "data_tests": ["unique", "not_null"]}
    files = {
        "dbt_project.yml": json.dumps({"name": "shop", "profile": "shop"}),
        "profiles.yml": json.dumps({"shop": {"target": "dev", "outputs": {"dev": target}}}),
        "models/buckets.sql": "select ms / {{ var('width') }} as bucket, ts from public.events",
        "models/totals.sql": "{{ config(materialized='table') }} "
        "select bucket, count(*), max(ts) from {{ ref('buckets') }} group by 1",
        "models/report.sql": "select count(*), sum(count) from {{ ref('totals') }}",
        "models/latest.sql": "{{ config(materialized='incremental', unique_key='id') }} "
        "select id, {{ var('width') }} as width from public.events where ms < {{ var('width') }}",
        "models/runs.sql": "{{ config(materialized='incremental') }} select name, "
        "{{ var('width') }} as width from {{ ref('countries') }}",
        "models/checks.yml": json.dumps({"models": [{"name": "latest", "columns": [unique_id]}]}),
        "seeds/countries.csv": "id,name,since\n1,Chile,2026-01-02\n2,Japan,\n",
    }
    for folder in ("models", "seeds"):
        (tmp_path / folder).mkdir()
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    dbt = [python_with(DBT), "-m", "dbt.cli.main", "build"]
    dbt += ["--project-dir", tmp_path, "--profiles-dir", tmp_path]
    for builds, width in enumerate((100, 500), 1):
        output(*dbt, "--vars", f"width: {width}", DO_NOT_TRACK="1")
        with server.connect() as connection:
            assert connection.execute("FROM report").fetchall() == [(1000 // width, 100)]
            latest = connection.execute("SELECT width, count(*) FROM latest GROUP BY 1").fetchall()
            assert latest == [(width, width // 10)]
            counts = "SELECT (SELECT count(*) FROM countries), (SELECT count(*) FROM runs)"
            assert connection.execute(counts).fetchall() == [(2, 2 * builds)]
            assert "dbt" not in str(connection.execute("SHOW TABLES").fetchall())


@pytest.mark.long
def test_psql_18(url):
    def install(home):
        output("micromamba", "create", "-yqp", home, "-c", "conda-forge", "postgresql=18")

    psql = jvm.cached("psql-18", install) / "bin/psql"
    for command in (r"\d events", r"\d+ events"):
        assert [one.split("|")[0] for one in output(psql, url, "-XAtc", command)] == COLUMNS
    for command, name in {
        r"\dt": "events",
        r"\l": "alder_pg",
        r"\du": "admin",
        r"\dn": "public",
    }.items():
        assert name in "".join(output(psql, url, "-XAtc", command))


@pytest.mark.long
def test_superset(url, tmp_path):
    variables = {"SUPERSET_HOME": tmp_path, "SUPERSET_SECRET_KEY": "test" * 12}
    assert report(SUPERSET, "with_superset.py", url, **variables) == {
        "PT30M": [5, 15, 10],
        "PT1H": [20, 10],
        "P1W": [30],
        "stopped": True,
    }
