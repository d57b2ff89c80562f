"""Draws the statement of a seed, runs its variants, and reports those that disagree."""

import random
import traceback
from collections import Counter
from dataclasses import dataclass, field
from functools import cached_property
from typing import NamedTuple

import duckdb
import pyarrow as pa

from alder.errors import AlderError
from alder.sql import duckdb_engine
from equivalence import data
from equivalence.bound_plans import UnreadablePlanError, uncoerced_uses, whole_sql
from equivalence.engines import Alder, Store, TypedTables
from equivalence.expressions import DeadEndError
from equivalence.results import same_rows, shown
from equivalence.statements import NO_WRAPPER, WRAPPERS, Statements, wrapped

DIFFERENT, REFUSED, UNCOERCED, UNCHECKED = "different", "refused", "uncoerced", "plan unreadable"
CLEAN, STRINGS, ODD = "clean data", "a number as a string", "odd values"
"""The data sets. The last has no typed table, so the collection itself is the reference."""
_TWO_LEAVES_SHARE = 0.25
_NO_SPELLINGS_SHARE = 0.1
"""The share of plans that assume nothing about strings, as beyond the limit on fields."""
_WRAPPED_SHARE = 0.7
_SHOWN = 30


class Failure(NamedTuple):
    """A variant of a statement that failed. ``used``: its functions and constructs."""

    kind: str
    seed: int
    sql: str
    variant: str
    detail: str
    used: frozenset


@dataclass
class Report:
    """What a range of seeds found. ``used`` counts statements by function and construct."""

    statements: int = 0
    redrawn: int = 0
    plans: int = 0
    used: Counter = field(default_factory=Counter)
    failures: list = field(default_factory=list)

    def of_kind(self, kind):
        return [one for one in self.failures if one.kind == kind]

    def summary(self):
        kinds = (DIFFERENT, REFUSED, UNCOERCED, UNCHECKED)
        counts = ", ".join(f"{len(self.of_kind(kind))} {kind}" for kind in kinds)
        return f"{self.statements} statements, {self.plans} plans, {self.redrawn} redrawn: {counts}"

    def listing(self, kind):
        """The shortest failures of a kind, and the constructs that fail most often."""
        failures = sorted(self.of_kind(kind), key=lambda one: (len(one.sql), one.seed))
        if not failures:
            return ""
        lines = [f"{len(failures)} of {self.statements} {kind}; --statement SEED runs one alone"]
        lines += [
            f"seed {one.seed} ({one.variant})\n  {one.sql}\n  {one.detail}"
            for one in failures[:_SHOWN]
        ]
        counts = Counter(name for one in failures for name in one.used)
        # The 5 keeps a function that was drawn only once or twice from the top.
        worst = sorted(counts, key=lambda name: (-counts[name] / (self.used[name] + 5), name))
        shares = (f"{name} {counts[name]}/{self.used[name]}" for name in worst[:60])
        lines.append(f"By function or construct: {', '.join(shares)}")
        if kind != DIFFERENT:
            reasons = Counter(one.detail[:90] for one in failures).most_common(_SHOWN)
            lines += ["By reason:", *(f"  {count} {reason}" for reason, count in reasons)]
        return "\n".join(lines)


class Checker:
    """Holds the data sets and the engines."""

    def __init__(self):
        self._clean = {"events": data.clean(1, 14), "others": data.clean(2, 6)}
        self._typed = TypedTables(self._clean)
        self._alder = Alder()
        self._binder = duckdb_engine.connect()
        self._stores = {}

    def close(self):
        for one in (self._typed, self._alder, self._binder, *vars(self).get("_reordered", ())):
            one.close()

    def run(self, seeds, columns=data.COLUMNS, plans_every=1):
        """Checks the statement of each seed, and the bound plans of a sample."""
        report = Report()
        for seed in seeds:
            rng = random.Random(seed)
            while not self._drawn(report, seed, rng, columns, seed % plans_every == 0):
                report.redrawn += 1
            report.statements += 1
        return report

    def _drawn(self, report, seed, rng, columns, checks_plans):
        """Checks one statement. False if it is invalid, or if its result is not defined."""
        generator = Statements(rng, columns)
        try:
            query = generator.statement()
            plain = wrapped(query.sql, NO_WRAPPER)
            expected = self._typed.rows(plain)
        except DeadEndError, duckdb.Error, pa.ArrowException, OverflowError, ValueError:
            return False
        [data_set] = rng.choices((CLEAN, STRINGS, ODD), (20, 73, 7))
        leaves = 2 if rng.random() < _TWO_LEAVES_SHARE else 1
        knows_spellings = rng.random() >= _NO_SPELLINGS_SHARE
        store = self._store(data_set, leaves, knows_spellings)
        is_wrapped = data_set == ODD or rng.random() < _WRAPPED_SHARE
        wrapper = rng.choice(list(WRAPPERS)) if is_wrapped else NO_WRAPPER
        if data_set == ODD:
            _, expected = self._outcome(plain, store)
        sql = wrapped(query.sql, wrapper)
        plan, rows = self._outcome(sql, store)
        problem = _problem(expected, rows, query.is_ordered)
        differs = problem and isinstance(rows, list) and isinstance(expected, list)
        if differs and (
            self._depends_on_row_order(plain, data_set, expected, query.is_ordered)
            or self._has_ties(plain, generator.tie_breakers, data_set, query.is_ordered)
        ):
            return False
        variant = f"{wrapper}, {data_set}, leaves: {leaves}"
        variant += "" if knows_spellings else ", no spellings"
        # Planning takes most of the time, so the other form runs only to narrow a failure down.
        if problem and is_wrapped and data_set != ODD:
            unwrapped = _problem(expected, self._outcome(plain, store)[1], query.is_ordered)
            variant += f"; without the wrapper: {unwrapped[0] if unwrapped else 'right'}"
        problems = [problem]
        if checks_plans and isinstance(rows, list):
            problems.append(self._plan_problem(plan))
            report.plans += 1
        used = frozenset({*generator.used, f"in {wrapper}", data_set})
        report.failures += [
            Failure(kind, seed, sql, variant, detail, used)
            for kind, detail in filter(None, problems)
        ]
        report.used.update(used)
        return True

    def _outcome(self, sql, store):
        """The plan, if there is one, and the rows or the error."""
        plan = None
        try:
            plan = self._alder.plan(sql, store)
            return plan, self._alder.rows(plan, store)
        except Exception as error:  # noqa: BLE001 - a crash must not hide the other statements
            return plan, error

    def _plan_problem(self, plan):
        try:
            uses = uncoerced_uses(self._binder, whole_sql(plan))
        except UnreadablePlanError as error:
            return UNCHECKED, str(error)
        return (UNCOERCED, ", ".join(uses)) if uses else None

    def _depends_on_row_order(self, sql, data_set, expected, is_ordered):
        """True if the reference contradicts itself, through a tie or through rounding."""
        try:
            if data_set == ODD:
                others = [self._outcome(sql, self._store(ODD, 1, step=-1))[1]]
            else:
                others = [tables.rows(sql) for tables in self._reordered]
        except duckdb.Error:
            return True
        return any(_problem(expected, rows, is_ordered) for rows in others)

    def _has_ties(self, sql, tie_breakers, data_set, is_ordered):
        """True if ties decide the result. Behind a join, other orders of rows don't show them."""
        one = other = sql
        for call, (first, last) in tie_breakers.items():
            one, other = one.replace(call, first), other.replace(call, last)
        if data_set == ODD:
            results = [self._outcome(text, self._store(ODD, 1))[1] for text in (one, other)]
        else:
            results = [self._typed.rows(text) for text in (one, other)]
        return all(isinstance(rows, list) for rows in results) and not same_rows(
            *results, is_ordered
        )

    @cached_property
    def _reordered(self):
        rng = random.Random(0)
        orders = [lambda rows: rows[::-1], *[lambda rows: rng.sample(rows, len(rows))] * 2]
        return [
            TypedTables({name: order(rows) for name, rows in self._clean.items()})
            for order in orders
        ]

    def _store(self, data_set, leaves, knows_spellings=True, step=1):
        key = data_set, leaves, knows_spellings, step
        if key not in self._stores:
            change = {CLEAN: list, STRINGS: data.with_strings, ODD: data.with_odd_values}[data_set]
            documents = self._clean | {"events": change(self._clean["events"])[::step]}
            first_id = 1 + len(documents) * len(self._stores)
            self._stores[key] = Store(documents, leaves, knows_spellings, first_id)
        return self._stores[key]


def _problem(expected, actual, is_ordered):
    """The kind of failure and its details, or None if a result is right."""
    for one in (actual, expected):
        if isinstance(one, Exception) and not isinstance(one, AlderError):
            return DIFFERENT, f"crashed: {''.join(traceback.format_exception(one, limit=-3))}"
    if isinstance(actual, AlderError):
        return REFUSED, actual.message
    if isinstance(expected, AlderError):
        return REFUSED, f"without the wrapper: {expected.message}"
    if same_rows(expected, actual, is_ordered):
        return None
    return DIFFERENT, f"expected {shown(expected)}\n  got      {shown(actual)}"
