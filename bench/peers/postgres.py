"""A temporary PostgreSQL server that stores documents as jsonb with a GIN index."""

import os
import pwd
import secrets
import subprocess
import threading
from collections.abc import Iterator, Sequence
from pathlib import Path
from time import perf_counter
from typing import Any, ClassVar, Final

import orjson

from bench.peers.base import NO_LIMIT_S, MissingError, Rows, Terms
from bench.queries import aggregations

_SETTINGS: Final = {
    "listen_addresses": "",
    "shared_buffers": "1GB",
    "maintenance_work_mem": "1GB",
    "work_mem": "128MB",
    "max_wal_size": "8GB",
    "effective_cache_size": "8GB",
    "random_page_cost": "1.1",
}
_BLOCK_BYTES: Final = 4 << 20
_START_S_MAX: Final = 60


class Postgres:
    """The PostgreSQL peer. It syncs every commit, which is PostgreSQL's default."""

    name: ClassVar[str] = "postgresql"
    indexes_every_field: ClassVar[bool] = True
    note: ClassVar[str] = "jsonb, GIN jsonb_path_ops built after the COPY, defaults for durability"
    _QUERIES: ClassVar[dict[str, str]] = aggregations.statements(
        lambda path: (
            f"(doc #>> '{{{path.replace('.', ',')}}}')" + ("::bigint" if path == "time_us" else "")
        ),
        hour="extract(hour from timestamp 'epoch' + {} * interval '1 microsecond')",
        time="timestamp 'epoch' + {} * interval '1 microsecond'",
        span="trunc(extract(epoch from date_trunc('milliseconds', {1}) "
        "- date_trunc('milliseconds', {0})) * 1000)",
    )

    def __init__(self, folder: Path, port: int | None = None, **settings: str) -> None:
        """Starts the server. With ``port``, it also accepts password logins on loopback TCP."""
        try:
            import psycopg
        except ImportError as error:
            raise MissingError(str(error)) from error
        self._psycopg = psycopg
        self._port = port
        self.password = secrets.token_hex()
        self._folder = folder / "postgresql"
        self._local = threading.local()
        self._programs = _programs()
        self._user = _unprivileged()
        self._folder.mkdir()
        if self._user is not None:
            os.chown(self._folder, self._user.pw_uid, self._user.pw_gid)
        self._run("initdb", "-D", self._data, "--auth-local=trust", "--auth-host=scram-sha-256",
                  "-U", "bench", "-E", "UTF8", "--locale=C")  # fmt: skip
        options = " ".join(f"-c {name}={value!r}" for name, value in (_SETTINGS | settings).items())
        options += f" -c unix_socket_directories='{self._folder}'"
        if port is not None:
            options += f" -c listen_addresses=127.0.0.1 -c port={port}"
        self._run("pg_ctl", "-D", self._data, "-w", "-t", str(_START_S_MAX), "-o", options,
                  "-l", str(self._folder / "log"), "start")  # fmt: skip
        with self._cursor() as cursor:
            cursor.execute(f"ALTER USER bench PASSWORD '{self.password}'")
            for table in ("bluesky", "stream"):
                cursor.execute(
                    f"CREATE TABLE {table} (row bigint GENERATED ALWAYS AS IDENTITY, doc jsonb)"
                )
            cursor.execute("CREATE INDEX ON stream USING gin (doc jsonb_path_ops)")
            cursor.execute("CREATE TABLE upserts (id bigint PRIMARY KEY, doc jsonb)")

    @property
    def pid(self) -> int:
        """The root of the server's process tree."""
        return int(Path(self._data, "postmaster.pid").read_text().partition("\n")[0])

    def connect_by_tcp(self) -> Any:
        """Opens a connection that commits each statement. The server must have a port."""
        return self._psycopg.connect(
            host="127.0.0.1",
            port=self._port,
            user="bench",
            password=self.password,
            dbname="postgres",
            autocommit=True,
        )

    def pgbench(self, *arguments: str) -> subprocess.Popen[bytes]:
        """Starts pgbench. The server must have a port."""
        place = f"host={self._folder} port={self._port} user=bench dbname=postgres"
        line = [str(self._programs / "pgbench"), *arguments, place]
        return subprocess.Popen(line, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    def load(self, path: Path, seconds_max: float = NO_LIMIT_S) -> int:
        """Loads with COPY, then builds both indexes. COPY stops at half of ``seconds_max``."""
        with self._cursor() as cursor:
            copy = "COPY bluesky (doc) FROM STDIN (FORMAT csv, QUOTE E'\\x01', DELIMITER E'\\x02')"
            with cursor.copy(copy) as target:
                for block in _blocks(path, seconds_max / 2):
                    target.write(block)
            cursor.execute("CREATE INDEX ON bluesky USING gin (doc jsonb_path_ops)")
            cursor.execute("ALTER TABLE bluesky ADD PRIMARY KEY (row)")
            cursor.execute("VACUUM (ANALYZE) bluesky")
            cursor.execute("CHECKPOINT")
            return cursor.execute("SELECT count(*) FROM bluesky").fetchall()[0][0]

    def run_query(self, query: str) -> Rows:
        """Runs the named JSONBench query."""
        with self._cursor() as cursor:
            return aggregations.plain(cursor.execute(self._QUERIES[query]).fetchall())

    def count(self, terms: Terms) -> int:
        """Counts the matches with the containment operator, which can use the GIN index."""
        sql = "SELECT count(*) FROM bluesky WHERE doc @> %s"
        with self._cursor() as cursor:
            return cursor.execute(sql, [_pattern(terms)]).fetchall()[0][0]

    def newest(self, terms: Terms, limit: int) -> list[int]:
        """Fetches the newest matching documents whole, and returns their times."""
        sql = "SELECT (doc ->> 'time_us')::bigint, doc::text FROM bluesky WHERE doc @> %s"
        sql += " ORDER BY 1 DESC LIMIT %s"
        with self._cursor() as cursor:
            return [row[0] for row in cursor.execute(sql, [_pattern(terms), limit])]

    def server_ms(self, terms: Terms) -> float:
        """The planning and execution time of a count, according to EXPLAIN ANALYZE."""
        sql = "EXPLAIN (ANALYZE, TIMING OFF, FORMAT JSON) SELECT count(*) FROM bluesky"
        with self._cursor() as cursor:
            [[plan]] = cursor.execute(f"{sql} WHERE doc @> %s", [_pattern(terms)]).fetchall()
        return plan[0]["Planning Time"] + plan[0]["Execution Time"]

    def one(self, row: int) -> str:
        """Fetches JSON text by primary key."""
        sql = "SELECT doc::text FROM bluesky WHERE row = %s"
        with self._cursor() as cursor:
            return cursor.execute(sql, [row + 1]).fetchall()[0][0]

    def many(self, rows: Sequence[int]) -> list[str]:
        """Fetches JSON text by primary key."""
        sql = "SELECT doc::text FROM bluesky WHERE row = ANY(%s)"
        with self._cursor() as cursor:
            return [text for (text,) in cursor.execute(sql, [[row + 1 for row in rows]])]

    def append(self, documents: Sequence[bytes]) -> None:
        """Appends the documents with one statement and one commit."""
        sql = "INSERT INTO stream (doc) SELECT unnest(%s::jsonb[])"
        with self._cursor() as cursor:
            cursor.execute(sql, [[text.decode() for text in documents]])

    def appended(self) -> int:
        """Counts the appended documents."""
        with self._cursor() as cursor:
            return cursor.execute("SELECT count(*) FROM stream").fetchall()[0][0]

    def upsert(self, keys: Sequence[int], documents: Sequence[bytes]) -> None:
        """Upserts documents with distinct keys in one statement. Only the key is indexed."""
        sql = "INSERT INTO upserts SELECT * FROM unnest(%s::bigint[], %s::jsonb[])"
        sql += " ON CONFLICT (id) DO UPDATE SET doc = excluded.doc"
        with self._cursor() as cursor:
            cursor.execute(sql, [list(keys), [text.decode() for text in documents]])

    def upserted(self) -> tuple[object, ...]:
        """Checksums of the upserts table: the row count, the sum of keys, and the sum of ``n``."""
        sql = "SELECT count(*), sum(id)::bigint, sum((doc ->> 'n')::bigint)::bigint FROM upserts"
        with self._cursor() as cursor:
            return cursor.execute(sql).fetchall()[0]

    def size_bytes(self) -> int:
        """The size of the table and its indexes."""
        with self._cursor() as cursor:
            return cursor.execute("SELECT pg_total_relation_size('bluesky')").fetchall()[0][0]

    def close(self) -> None:
        """Stops the server."""
        self._run("pg_ctl", "-D", self._data, "-m", "fast", "-w", "stop")

    @property
    def _data(self) -> str:
        return str(self._folder / "data")

    def _cursor(self) -> object:
        """A cursor of this thread's connection."""
        if not hasattr(self._local, "connection"):
            self._local.connection = self._psycopg.connect(
                host=str(self._folder),
                port=self._port,
                user="bench",
                dbname="postgres",
                autocommit=True,
            )
        return self._local.connection.cursor()

    def _run(self, program: str, *arguments: str) -> None:
        # With the argument `user`, subprocess would call fork instead of vfork. That runs gRPC's
        # fork handlers, whose threads can abort the child before it starts the program.
        as_user = []
        if user := self._user:
            as_user = [
                "setpriv",
                f"--reuid={user.pw_uid}",
                f"--regid={user.pw_gid}",
                "--clear-groups",
            ]
        done = subprocess.run(
            [*as_user, self._programs / program, *arguments],
            cwd="/",
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            text=True,
            check=False,
        )
        if done.returncode:
            raise MissingError(f"{program}: {done.stderr.strip()[-300:]}")


def _programs() -> Path:
    """Finds the directory of the server binaries that Debian's package installs."""
    found = sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"))
    if not found:
        raise MissingError("PostgreSQL is not installed; run apt-get install postgresql")
    return found[-1].parent


def _unprivileged() -> pwd.struct_passwd | None:
    """The user to run the server as if we are root, since PostgreSQL refuses to run as root."""
    if os.getuid():
        return None
    try:
        return pwd.getpwnam("postgres")
    except KeyError as error:
        raise MissingError("PostgreSQL can't run as root, and user postgres is missing") from error


def _blocks(path: Path, seconds_max: float) -> Iterator[bytes]:
    """Yields blocks of whole lines until the file ends or ``seconds_max`` has passed."""
    begun = perf_counter()
    with path.open("rb") as file:
        while perf_counter() - begun < seconds_max and (block := file.read(_BLOCK_BYTES)):
            yield block + file.readline()


def _pattern(terms: Terms) -> str:
    """Builds the JSON document that expresses the terms for the containment operator."""
    pattern: dict[str, object] = {}
    for path, value in terms:
        *outer, last = path.split(".")
        place = pattern
        for name in outer:
            place = place.setdefault(name, {})
        place[last] = value
    return orjson.dumps(pattern).decode()
