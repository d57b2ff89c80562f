"""Binds statements for tests of leaves, as an aggregator does once it knows the spellings."""

from aggregator.binding.binder import bind
from aggregator.statement.assumptions import Assumptions, KnownSpellings
from aggregator.statement.names import Names
from alder_common.catalog.schema import Schema
from alder_common.sql.spellings import DIGIT, NUMBER
from alder_common.syntax.parsing import parse_statement


def bound_without_times(sql, fields, evaluator):
    """Binds a statement over the collection ``c``, none of whose string columns has a time."""
    known = KnownSpellings(1, dict.fromkeys(fields, frozenset({NUMBER, DIGIT})))
    names = {"c": Names(Schema(1, fields))}
    return bind(parse_statement(sql).node, sql, names, evaluator, {}, Assumptions({"c": known}))
