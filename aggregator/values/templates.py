"""Expressions written as SQL with places for others: ``coalesce(a0, a1)``."""

from typing import Final

from aggregator.statement import tree
from aggregator.statement.syntax import Parser

_PLACE: Final = "a"


class Templates:
    """Fills expressions into SQL, which is parsed once."""

    def __init__(self, parser: Parser) -> None:
        self._parser = parser
        self._parsed: dict[str, tree.Node] = {}

    def filled(self, sql: str, *expressions: tree.Node) -> tree.Node:
        """The expression in which ``a0``, ``a1`` … are replaced by these expressions."""
        if sql not in self._parsed:
            self._parsed[sql] = self._parser.parse(f"SELECT {sql}").node["select_list"][0]
        by_name = {f"{_PLACE}{place}": one for place, one in enumerate(expressions)}
        return tree.replaced(
            self._parsed[sql],
            "COLUMN_REF",
            # Any other name is the parameter of a lambda.
            lambda one: tree.named(by_name.get(one["column_names"][0], one), ""),
        )
