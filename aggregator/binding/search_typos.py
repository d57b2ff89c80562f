"""Notices values in a `search` that look like a network, an address or a time, but are invalid.

They would be searched or compared as text, which is seldom what their author meant.
"""

import re
from typing import Final

from aggregator.binding.search_addresses import address, network
from aggregator.functions.search_query import Bounds, Term, Text
from alder_common.sql import text_times

_IPV4: Final = r"\d{1,3}(?:\.\d{1,3}){3}"
_NETWORK: Final = re.compile(rf"(?:{_IPV4}|[\da-f:]*::[\da-f:]*)/\d{{1,3}}", re.IGNORECASE)
_TIME: Final = re.compile(r"\d{4}-\d\d?-\d\d?(?:[T ]\d\d?:[\d:.]+(?:Z|[-+][\d:]+)?)?")


def find_mistake(term: Term) -> str:
    """The error message for a term; empty if there is none."""
    match term.test:
        case Text(text, False) if _NETWORK.fullmatch(text) and not network(text):
            return f"{text} is not a valid network; correct it, or search for its parts as words"
        case Bounds(bounds):
            texts = [text for operator, text in bounds if operator != "="]
            if len({one.version for one in filter(None, map(address, texts))}) > 1:
                return "no address is between an IPv4 and an IPv6 address; join two ranges with OR"
            for text in texts:
                if re.fullmatch(_IPV4, text) and not address(text):
                    return f"{text} is not a valid address; correct it, or compare strings in SQL"
                if is_invalid_time(text):
                    return f"{text} is not a valid time; correct it, or compare strings in SQL"
    return ""


def is_invalid_time(text: str) -> bool:
    """True for a text such as 2026-10-32."""
    return bool(_TIME.fullmatch(text)) and not text_times.key_of(text)
