"""A table of a real PostgreSQL server, and the collection that follows it."""

import itertools
from contextlib import contextmanager

from waiting import eventually

LARGE = "(SELECT string_agg(md5(random()::text), '') FROM generate_series(1, 400))"
NUMBERS = itertools.count()


class Pair:
    """A table, and the collection of the same name. Statements call both `@`."""

    def __init__(self, pg, db) -> None:
        self.pg, self.db, self.name = pg, db, f"t{next(NUMBERS)}"

    def write(self, statement):
        return self.pg.sql(statement.replace("@", self.name))

    def follow(self, options="", user="app"):
        url = self.pg.url(self.name, user) + options
        self.db.create_collection(self.name, shards=2, source_urls=[url])

    def read(self, query, lsn=None, **options):
        query = query.replace("@", self.name)
        return self.db.execute(query, min_lsn=lsn or self.pg.lsn(), **options).fetchall()

    def check(self, columns="*"):
        query = f"SELECT {columns} FROM @ ORDER BY 1"
        assert self.read(query) == self.write(query)

    def records(self):
        return self.db.log_end(self.name).positions[self.name]["log", 0]

    def copy(self):
        """Where the copy that serves queries begins in the log."""
        return self.db.describe(self.name).collection.table.begin

    def warnings(self, query, **options):
        cursor = self.db.execute(query.replace("@", self.name), **options)
        cursor.fetchall()
        return " ".join(cursor.trailer.warnings)

    def report(self):
        reports = self.db.status().progress()
        return next(r for r in reports if r.collection == self.name and r.source != "log")

    def error(self):
        return eventually(lambda: self.report().error, "an error", StopIteration)

    @contextmanager
    def paused(self):
        self.db.change_sources(self.name, ["postgres1"], paused=True)
        eventually(lambda: not self.write("SELECT 1 FROM pg_replication_slots WHERE active"), "it")
        yield
        self.db.change_sources(self.name, paused=False)
