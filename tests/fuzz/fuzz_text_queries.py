"""A text query is refused with an AlderError, or parses to the same query after formatting."""

from aggregator.functions.text_query import parse, written
from alder.errors import AlderError, Reason

SEEDS = [b'a AND (b* OR -"c d") NOT e-f', 'Straße İ ǅ ﬁ "東京 e\u0301"* ½'.encode()]


def check(data: bytes) -> None:
    try:
        query = parse(data.decode(errors="ignore"))
    except AlderError:
        return
    try:
        assert parse(written(query)) == query
    except AlderError as error:
        # Formatting adds quotes and parentheses, so the text may exceed a limit.
        if error.reason is not Reason.LIMIT:
            raise
