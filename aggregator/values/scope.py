"""What is known of the columns of subqueries and common table expressions: their families."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from aggregator.values.families import Family

Families = Mapping[str, Family]
"""The families of columns by their names in lower case, in order."""


@dataclass(frozen=True, slots=True)
class Scope:
    """The columns of the subqueries that a SELECT reads, by table and name, and its group keys."""

    parent: "Scope | None" = None
    ctes: dict[str, Families] = field(default_factory=dict)
    tables: dict[str, Families] = field(default_factory=dict)
    keys: frozenset[str] = frozenset()

    def family(self, names: Sequence[str]) -> Family:
        """The family of a column that the engine resolves."""
        *table, column = (name.lower() for name in names)
        for alias, columns in self.tables.items():
            if column in columns and (not table or table == [alias]):
                return columns[column]
        return Family.UNKNOWN if self.parent is None else self.parent.family(names)

    def cte(self, name: str) -> Families:
        """The columns of a common table expression."""
        if name in self.ctes:
            return self.ctes[name]
        return {} if self.parent is None else self.parent.cte(name)

    def starred(self, table: str) -> Families:
        """The columns of ``*``, or of ``table.*``."""
        found: dict[str, Family] = {}
        for alias, columns in self.tables.items():
            if table.lower() in {"", alias}:
                found |= columns
        return found

    def with_keys(self, keys: frozenset[str]) -> "Scope":
        """The same columns with other group keys."""
        return replace(self, keys=keys)


def renamed(families: Families, aliases: Sequence[str]) -> Families:
    """The families if the first columns have these aliases."""
    names = [*(alias.lower() for alias in aliases), *list(families)[len(aliases) :]]
    return dict(zip(names, families.values(), strict=False))
