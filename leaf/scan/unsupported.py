"""How an operator passes a fragment on to the next operator of its plan."""


class Unsupported(Exception):
    """An operator can't give the result that DuckDB would, and has not returned any row.

    EXPLAIN ANALYZE prints the reason, so it must not contain stored values.
    """

    def __init__(self, reason: str = "a type or a value needs DuckDB") -> None:
        super().__init__(reason)
