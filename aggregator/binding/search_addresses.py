"""Networks and ranges of IP addresses in a `search`. The addresses are stored as strings."""

import ipaddress
from contextlib import suppress
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network
from typing import Final

from aggregator.statement.templates import fill_template
from alder_common.syntax import tree
from alder_common.syntax.nodes import Between, Expression

_OCTET: Final = r"(?:25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)"
_BEFORE: Final = r"(?:^|[^0-9A-Za-z.])"
_AFTER: Final = r"(?:$|[^0-9A-Za-z./]|[./](?:$|\D))"
"""An address that a prefix length follows is a network itself, and matches only as text."""
_GROUPS: Final = "(?:[0-9a-f]{1,4}(?::[0-9a-f]{1,4}){0,6})?"
_KEYS: Final = {
    4: (
        rf"CASE WHEN regexp_full_match(a0, '(?i:::ffff:)?(?:{_OCTET}\.){{3}}{_OCTET}') THEN "
        "array_to_string(list_transform(string_split(split_part(a0, ':', -1), '.'), "
        "lambda __la: lpad(__la, 3, '0')), '.') END"
    ),
    6: (
        "CASE WHEN regexp_full_match(a0, '(?i)(?:[0-9a-f]{1,4}:){7}[0-9a-f]{1,4}|"
        f"{_GROUPS}::{_GROUPS}') AND len(string_split(a0, ':')) < 10 THEN "
        "array_to_string(list_transform(string_split(replace(lower(a0), '::', "
        "repeat(':', 10 - len(string_split(a0, ':')))), ':'), "
        "lambda __la: lpad(__la, 4, '0')), ':') END"
    ),
}
"""For each IP version, the string padded with zeros so that it sorts as an address; else NULL."""


def address(text: str) -> IPv4Address | IPv6Address | None:
    """Parses a string as an address; None if it is none."""
    with suppress(ValueError):
        return None if "%" in text else ipaddress.ip_address(text)
    return None


def network(text: str) -> IPv4Network | IPv6Network | None:
    """Parses a string such as ``10.0.0.0/8`` as a network; None if it is none."""
    first, _, length = text.partition("/")
    with suppress(ValueError):
        return ipaddress.ip_network(text, False) if address(first) and length.isdigit() else None
    return None


def compare(string: Expression, operator: str, bound: IPv4Address | IPv6Address) -> Expression:
    """Compares a whole string as an address. It is NULL for any other string."""
    return tree.comparison(operator, fill_template(_KEYS[bound.version], string), _key(bound))


def within(string: Expression, wanted: IPv4Network | IPv6Network) -> Expression:
    """True if a string is an address in a network. An IPv4 address may also be part of a text."""
    first, last = wanted.network_address, wanted.broadcast_address
    if isinstance(wanted, IPv6Network):
        return Between(fill_template(_KEYS[6], string), _key(first), _key(last))
    octets = (
        _OCTET if high - low == 255 else f"(?:{'|'.join(map(str, range(low, high + 1)))})"
        for low, high in zip(first.packed, last.packed, strict=True)
    )
    regex = _BEFORE + r"\.".join(octets) + _AFTER
    return tree.function("regexp_matches", string, tree.string(regex))


def _key(known: IPv4Address | IPv6Address) -> Expression:
    if isinstance(known, IPv6Address):
        return tree.string(known.packed.hex(":", 2))
    return tree.string(".".join(f"{octet:03}" for octet in known.packed))
