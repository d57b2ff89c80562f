"""A real PostgreSQL server with logical replication, which tests can kill."""

import os
import pwd
import secrets
import subprocess
import tempfile
from contextlib import contextmanager, suppress
from pathlib import Path

import psutil
import psycopg
import pytest
from conda_forge import install
from deployment import free_port, has_ended
from waiting import eventually


class SourceDatabase:
    def __init__(self, folder: Path, programs: Path, is_usual: bool = False) -> None:
        self._is_usual = is_usual
        self.folder, self.programs, self.port = folder, programs, free_port()
        self.password = secrets.token_hex()
        self._as_user = []
        if not os.getuid():
            user = pwd.getpwnam("postgres")
            os.chown(folder, user.pw_uid, user.pw_gid)
            ids = f"--reuid={user.pw_uid}", f"--regid={user.pw_gid}"
            self._as_user = ["setpriv", *ids, "--clear-groups"]
        (folder / "pgpass").write_text(f"*:*:*:*:{self.password}\n")
        (folder / "pgpass").chmod(0o600)
        options = "-N -U app -E UTF8 --locale=C --auth-local=trust --auth-host=scram-sha-256"
        assert self._spawn("initdb", *options.split()).wait() == 0
        with (folder / "data/postgresql.conf").open("a") as settings:
            settings.write("" if is_usual else "synchronous_standby_names = absent\n")
        self.start()
        self.sql(f"ALTER USER app PASSWORD '{self.password}'")

    def start(self, promote: bool = False) -> None:
        # The unusual defaults must not change the text of the values that Alder reads.
        # With synchronous_commit = on, a commit stays invisible until its wait is cancelled.
        settings = (
            "wal_level=logical fsync=off max_wal_senders=30 max_replication_slots=30 "
            "timezone=Asia/Kolkata datestyle=ISO,DMY extra_float_digits=0 bytea_output=escape "
            "synchronous_commit=local"
        )
        settings = "wal_level=logical" if self._is_usual else settings
        where = "-h", "127.0.0.1", "-p", str(self.port), "-k", self.folder
        self._server = self._spawn("postgres", *where, *(f"--{one}" for one in settings.split()))
        if promote:
            eventually(lambda: self.sql("SELECT pg_promote()"), "it", psycopg.OperationalError)
        eventually(self.lsn, "PostgreSQL", psycopg.OperationalError)

    def kill(self) -> None:
        if self._server.poll() is not None:
            return
        server = psutil.Process(self._server.pid)
        server.suspend()
        family = [*server.children(), server]
        for one in family:
            with suppress(psutil.NoSuchProcess):
                one.kill()
        self._server.wait()
        eventually(lambda: all(map(has_ended, family)), "the end of PostgreSQL")

    def stop(self) -> None:
        self._server.send_signal(2)
        self._server.wait(60)

    def connect(self) -> psycopg.Connection:
        return psycopg.connect(self._local, autocommit=True)

    def sql(self, statement: str) -> list[tuple]:
        with self.connect() as connection:
            cursor = connection.execute(statement)
            return cursor.fetchall() if cursor.description else []

    def lsn(self) -> str:
        return self.sql("SELECT pg_current_wal_lsn()")[0][0]

    def url(self, table: str = "", user: str = "app") -> str:
        place = f"postgres://{user}@127.0.0.1:{self.port}/postgres?passfile={self.folder}/pgpass"
        return f"{place}&table={table}" if table else place

    def base_backup(self, folder: Path) -> int:
        line = [
            self.programs / "pg_basebackup",
            "-d",
            self._local,
            "-c",
            "fast",
            "-N",
            "-D",
            folder,
        ]
        return subprocess.run(line, timeout=60, check=False).returncode

    def pgbench(self, *arguments: str) -> subprocess.Popen:
        line = [self.programs / "pgbench", *arguments, self._local]
        return subprocess.Popen(line, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    @property
    def _local(self) -> str:
        return f"host={self.folder} port={self.port} user=app dbname=postgres"

    def _spawn(self, program: str, *arguments) -> subprocess.Popen:
        line = [*self._as_user, self.programs / program, "-D", self.folder / "data", *arguments]
        with (self.folder / "log").open("a") as log:
            return subprocess.Popen(line, cwd="/", stdout=log, stderr=log)


@contextmanager
def source_database(version: str = "", is_usual: bool = False):
    """The system's PostgreSQL, or the given version from conda-forge.

    ``is_usual``: it has the default settings, apart from wal_level.
    """
    if not (found := sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"))):
        pytest.skip("POSTGRESQL TESTS SKIPPED: run apt-get install postgresql")
    with tempfile.TemporaryDirectory() as name:
        programs = found[-1].parent
        if version:
            # The server's user may not be able to read the cache.
            install("postgresql", version, Path(name, "programs"))
            programs = Path(name, "programs/bin")
        database = SourceDatabase(Path(name), programs, is_usual)
        try:
            yield database
        finally:
            try:
                database.stop()
            finally:
                database.kill()
