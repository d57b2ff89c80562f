"""Distinguishes system catalog queries from queries of collections."""

import re
from itertools import islice
from typing import Final

from alder.sql.tokens import name_of, tokens
from alder_server.gateways.postgres.catalog.functions import BARE, FUNCTIONS
from alder_server.gateways.postgres.catalog.tables import INPUTS

_TOKENS_MAX: Final = 5_000
"""The maximum number of SQL tokens examined: five times the longest query that tools send."""
_CALLED: Final = FUNCTIONS.keys() - {"format", "user", "current_user"} | {"pg_get_keywords"}
_CLAIMS: Final = frozenset({"current_claim", "current_claim_list"})
_HINT: Final = re.compile(
    r"pg_|information_schema|current_[cdrsu]|session_user|select\s+user\b|version\s*\(|"
    r"reg(class|type|namespace)|_privilege|_description|_ident|quote_literal|set_config|format_type"
)


def is_catalog_query(sql: str) -> bool:
    """True for a SELECT that uses a PostgreSQL system table or system function."""
    lowered = sql.lower()
    if _HINT.search(lowered) is None:
        return False
    words = [name_of(one) or one.text for one in islice(tokens(lowered), _TOKENS_MAX)]
    if not words or words[0] not in {"select", "with", "table", "("}:
        return False
    if "from" not in words and not BARE.isdisjoint(words) and _CLAIMS.isdisjoint(words):
        return True
    if "from" in words:
        # Tools also qualify ordinary functions and types in queries of collections.
        ahead = zip(words, [*words[2:], "", ""], strict=False)
        words = ["" if one == "pg_catalog" and not _is_own(name) else one for one, name in ahead]
    return any(map(_is_system_name, ["", *words], words, [*words[1:], ""], strict=False))


def _is_own(name: str) -> bool:
    return name.startswith(("pg_", "reg", "unnest", "generate_series")) and "regexp" not in name


def _is_system_name(before: str, word: str, after: str) -> bool:
    """True if ``word`` refers to a PostgreSQL system table, type or function.

    ``before`` and ``after`` are the neighboring SQL tokens. They are checked too, because a field
    of a collection may also be called ``version`` or ``pg_type``.
    """
    if word in {"pg_catalog", "information_schema"}:
        return after == "."
    if word in {"regclass", "regtype", "regnamespace"}:
        return before in {":", "as"}
    if word in INPUTS and before in {"from", "join", "table"}:
        return True
    return word in _CALLED and after == "("
