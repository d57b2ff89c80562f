"""The references of a statement to collections, and the names that binding generates.

Each collection in a FROM clause becomes a `Reference`. A `Reference` has the columns that the
statement uses, under generated names that don't occur in the statement, so later steps need not
handle case, dots or keywords.
"""

import itertools
from collections.abc import Callable, Container, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from typing import Final

from aggregator.functions.text_statistics import Statistic, Statistics
from aggregator.statement.ambiguities import Ambiguities, Ambiguity
from aggregator.statement.assumptions import Assumptions
from aggregator.statement.checked import Checked
from aggregator.statement.names import Field, Names
from aggregator.statement.rare_types import RareTypes
from aggregator.statement.table_name import TableName
from alder.catalog import paths
from alder.catalog.field_types import ROW_COLUMN
from alder.errors import AlderError, Reason
from alder_common.catalog import members
from alder_common.fragments.derived_columns import shown_path
from alder_common.sql.spellings import Spellings
from alder_common.syntax.nodes import ColumnRef, Expression

EMPTY_STRUCT: Final = f"STRUCT({ROW_COLUMN} BOOLEAN)"
"""The type of a list's elements while none of their members is read."""
CLOCK_COLUMNS: Final = frozenset(
    {"current_timestamp", "current_date", "current_time", "localtimestamp", "localtime"}
)
UNFIT_VIEW: Final = "a view no longer fits what it reads; its publisher must publish it again"
"""Replaces an error that would name fields or values that a view hides."""


@dataclass(slots=True)
class Reference:
    """One occurrence of a collection in a statement, with the columns that are read from it."""

    collection: str
    table: str
    alias: str
    columns: dict[Field, str] = field(default_factory=dict)
    members: dict[Field, str] = field(default_factory=dict)
    """The member columns, which are fields of the structs in some of ``columns``."""

    @property
    def name(self) -> TableName:
        """The collection's name and its AS OF."""
        return TableName.decode(self.collection)


class Bindings:
    """Collects the references of one statement, and generates unique names for their columns.

    ``missing_statistics``: the text statistics that the SQL function `score` needs, but that are
    not in ``statistics``.
    """

    def __init__(
        self,
        sql: str,
        collections: Mapping[str, Names],
        statistics: Statistics,
        assumptions: Assumptions | None = None,
    ) -> None:
        self.assumptions = assumptions or Assumptions()
        self.statistics = statistics
        self.missing_statistics: list[Statistic] = []
        self.ambiguities = Ambiguities()
        self.has_word_tests = False
        self.has_dotted_keys = False
        self.has_checks = False
        self.reads_followed_times = False
        """Some expression fails on the rows that it would misread."""
        self.spellings_named: set[str] = set()
        """The names in the statement for which a field in another letter case exists too."""
        self.omits_fields = False
        """A `*` has left out the fields that are beyond the column limit of their collection."""
        self.rare_types: RareTypes | None = None
        self.references: list[Reference] = []
        self.collections = collections
        self.prefix = "__c"
        while self.prefix in sql.lower():
            self.prefix += "_"
        self._fields: dict[str, Field] = {}
        self._tables: set[str] = set()
        self._labels: dict[str, str] = {}
        self._refusals: list[tuple[AlderError, str]] = []
        self.hides_fields = False
        # DESCRIBE removes its references, but their names stay in the tree.
        self._numbers = itertools.count()

    def add(self, collection: str) -> Reference:
        """Adds a reference to a collection."""
        number = next(self._numbers)
        stem = self.prefix.removeprefix("__c")
        reference = Reference(collection, f"__g{stem}{number}", f"__t{stem}{number}")
        self.references.append(reference)
        self._tables.add(reference.table)
        return reference

    def generated_name(self, kind: str, label: str) -> str:
        """A new name for a table (kind t), a CTE (w) or a column of a subquery (v).

        ``label`` is the name that messages show instead.
        """
        stem = self.prefix.removeprefix("__c")
        name = (
            f"__t{stem}{next(self._numbers)}"
            if kind == "t"
            else f"{self.prefix}{kind}{len(self._labels)}"
        )
        self._labels[name] = paths.escape(label)
        return name

    def is_table(self, name: str) -> bool:
        """True for the generated name of a gathered table or a CTE."""
        return name in self._tables or name in self._labels

    def keep_only(self, used: Container[str]) -> None:
        """Removes the references and the stored columns whose names are not in ``used``."""
        self.references[:] = [one for one in self.references if one.table in used]
        for one in self.references:
            one.columns = {entry: name for entry, name in one.columns.items() if name in used}
            one.members = {entry: name for entry, name in one.members.items() if name in used}
            self.complete_lists(one)

    def complete_lists(self, reference: Reference) -> None:
        """Gives the lists of a reference their final types, once all their members are known."""
        by_list: dict[str, list[str]] = {}
        for entry, name in reference.members.items():
            by_list.setdefault(members.list_path(entry.path), []).append(name)

        def completed(name: str) -> Field:
            entry = self._fields[name]
            if entry.types == (members.LIST,) and entry.path in by_list:
                inner = tuple((one, completed(one)) for one in by_list[entry.path])
                fields = ", ".join(f"{one} {own.sql_type}" for one, own in inner)
                self._fields[name] = replace(entry, sql_type=f"STRUCT({fields})[]", members=inner)
            return self._fields[name]

        if by_list:
            reference.columns = {completed(name): name for name in reference.columns.values()}

    def column(self, reference: Reference, wanted: Field) -> str:
        """The generated column name for a field of a reference. The first call adds the column."""
        return self._choose_name(reference.columns, wanted)

    def member(self, reference: Reference, wanted: Field) -> str:
        """The generated name of the struct field that holds a member column."""
        return self._choose_name(reference.members, wanted)

    def _choose_name(self, names: dict[Field, str], wanted: Field) -> str:
        if wanted not in names:
            name = names[wanted] = f"{self.prefix}{len(self._fields)}"
            self._fields[name] = wanted
        return names[wanted]

    def refuse(self, message: str, column: str = "", reason: Reason = Reason.WRONG_TYPE) -> None:
        """Fails the statement once it is bound; with a ``column``, only if that is read."""
        error = AlderError(reason, UNFIT_VIEW if self.hides_fields else message)
        self._refusals.append((error, column))

    @contextmanager
    def hiding_fields(self) -> Iterator[None]:
        """While a view is bound whose readers must not learn what it reads."""
        before, self.hides_fields = self.hides_fields, True
        try:
            yield
        finally:
            self.hides_fields = before

    def save_refusals(self) -> Callable[[], None]:
        """Returns a function that discards the refusals which are added from now on."""
        count = len(self._refusals)

        def restore() -> None:
            del self._refusals[count:]

        return restore

    def raise_refusal(self) -> None:
        """Raises the first refusal that applies to the bound statement."""
        shadowed = self.ambiguities.found.get(Ambiguity.SHADOWED)
        if advice := shadowed or next(iter(self.ambiguities.outer), ""):
            raise AlderError(Reason.UNKNOWN_COLUMN, advice)
        read = {"", *self._read_columns()} if self._refusals else ()
        for error, column in self._refusals:
            if column in read:
                raise error

    def _read_columns(self) -> Iterator[str]:
        for reference in self.references:
            yield from reference.columns.values()
            yield from reference.members.values()

    def check(
        self, value: Expression, problem: Expression, spellings: Iterable[str] = ()
    ) -> Checked:
        """Makes the query fail in the rows where ``problem`` is a message; see :class:`Checked`."""
        self.has_checks = True
        return Checked(value, problem, frozenset(spellings))

    def spellings(self, collection: str, path: str) -> Spellings:
        """The spellings of the strings at a path, which leaves then check for the plan.

        ``collection`` is that of a Reference. Strings inside lists and JSON values count only if
        ``path`` is an inner key (:mod:`alder_common.sql.inner_strings`).
        """
        return self.assumptions.spellings(collection, path)

    def field_of(self, name: str) -> Field | None:
        """The field that a generated column name stands for; None for any other name."""
        return self._fields.get(name)

    def field_at(self, node: Expression) -> tuple[Reference, Field] | None:
        """Returns the table reference and field of a resolved column; None for other nodes."""
        if not isinstance(node, ColumnRef) or len(node.names) != 2:
            return None
        alias, name = node.names
        for reference in self.references:
            if reference.alias == alias and name in self._fields:
                return reference, self._fields[name]
        return None

    def user_names(self) -> dict[str, str]:
        """Maps generated names to the user's names and field paths, for messages."""
        return self._labels | {name: shown_path(entry.path) for name, entry in self._fields.items()}
