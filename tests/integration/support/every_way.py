"""Asks statements through every access path and engine that can answer them.

Settings of the connection leave out indexes and ways of answering. What the answers' trailers name
decides which choices are worth asking.
"""

from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass

from reference import same_rows

from alder.catalog.index_settings import ACCESS_KINDS
from alder.client import Connection, Error, ResultInfo

KIND_OF_PATH = {
    "births": "births",
    "hash pages": "hashes",
    "sorted values": "sorted",
    "postings": "terms",
    "text index": "text",
    "ngram index": "ngram",
    "zone map": "zones",
    "absence": "zones",
    "geo cells": "geo",
}
"""By access path of a field that is no list: the kind of index that it belongs to."""
ENGINE = "memoise_partials = false; SET code_kernels = false; SET direct_lookup = false"
LOOKUPS = "memoise_partials = false; SET code_kernels = false"
KERNELS = "memoise_partials = false; SET direct_lookup = false"
PARTIALS = "code_kernels = false; SET direct_lookup = false"
KERNEL_PARTIALS = "direct_lookup = false"
ALL = frozenset(ACCESS_KINDS)
NONE: frozenset[str] = frozenset()


@dataclass(frozen=True)
class Statement:
    """A query for Alder, its answer, and whether the order of its rows is decided."""

    sql: str
    expected: Sequence[Sequence[object]]
    ordered: bool
    parameters: Sequence[object] = ()

    def is_answered_by(self, rows: Sequence[Sequence[object]]) -> bool:
        """True if these are the expected rows."""
        return same_rows(rows, self.expected, self.ordered)


class Asked:
    """Statements asked in ways, and what was seen; ``lists`` names the fields that are lists."""

    def __init__(self, connection: Connection, lists: Sequence[str] = ()) -> None:
        self._connection = connection
        self._lists = lists
        self.alone: Counter[str] = Counter()
        self.engines: Counter[str] = Counter()
        self.partials_hits = 0
        self.differing: list[str] = []

    def in_every_way(self, statement: Statement) -> None:
        """By the engine and by lookups with several choices of indexes, by kernels, from memory.

        A way that ends in an error differs, and ends the statement.
        """
        with suppress(Error):
            self._in_every_way(statement)

    def _in_every_way(self, statement: Statement) -> None:
        info = self._by_indexes(statement, ENGINE)
        if "direct" in _engines(self._ask(statement, LOOKUPS, ALL)):
            self._by_indexes(statement, LOOKUPS)
        if "kernels" in _engines(self._ask(statement, KERNELS, ALL)):
            self._from_memory(statement, KERNEL_PARTIALS)
        if info.plan_class == "a":
            self._from_memory(statement, PARTIALS)
        if info.plan_class != "e":
            self._ask(statement, f"plan_class = e; SET {ENGINE}", NONE)

    def _by_indexes(self, statement: Statement, way: str) -> ResultInfo:
        """Leaves out what was taken until nothing is; then each kind that was taken, alone."""
        left, taken = ALL, NONE
        while True:
            info = self._ask(statement, way, left)
            used = self._kinds(info)
            assert used <= left, statement
            if not used:
                break
            left, taken = left - used, taken | used
        for kind in taken:
            self.alone.update(self._kinds(self._ask(statement, way, frozenset({kind}))))
        return info

    def _from_memory(self, statement: Statement, way: str) -> None:
        self._ask(statement, way, ALL)
        info = self._ask(statement, way, ALL)
        self.partials_hits += sum(read.partials_hits for read in info.collections)

    def _ask(self, statement: Statement, way: str, kinds: frozenset[str]) -> ResultInfo:
        named = "all" if kinds == ALL else ", ".join(sorted(kinds)) or "none"
        sql = f"RESET ALL; SET {way}; SET index_kinds = '{named}'; {statement.sql}"
        try:
            cursor = self._connection.execute(sql, statement.parameters or None)
            rows = cursor.fetchall()
        except Error as error:
            self._differs(statement, f"{way}, {named}", error)
            raise
        if not statement.is_answered_by(rows):
            self._differs(statement, f"{way}, {named}", rows)
        self.engines.update(_engines(cursor.trailer))
        return cursor.trailer

    def _differs(self, statement: Statement, way: str, answer: object) -> None:
        asked = f"{statement.sql} {statement.parameters or ''}".rstrip()
        self.differing.append(
            f"{way}: {asked}\n  alder: {answer!s:.200}\n  truth: {statement.expected!s:.200}"
        )

    def _kinds(self, info: ResultInfo) -> frozenset[str]:
        """The kinds of index that narrowed."""
        paths = [
            path.removesuffix(")").partition("(")
            for read in info.collections
            for path in read.access_paths
        ]
        return frozenset(
            "elements"
            if field in self._lists and KIND_OF_PATH[name] != "zones"
            else KIND_OF_PATH[name]
            for name, _, field in paths
        )


def _engines(info: ResultInfo) -> set[str]:
    return {engine for read in info.collections for engine in read.engines}
