"""The names of months and the abbreviations of time zones, for every parser of times.

Rows depend on these tables, so a change needs new versions of the collections' and files' rules.
"""

from typing import Final

from alder.catalog.date_formats import MONTHS

MONTH_NUMBERS: Final = {name: number for number, name in enumerate(MONTHS, 1)}
"""By the first three letters, in lower case."""
MONTH: Final = f"(?:{'|'.join(map(str.title, MONTHS))})"
"""The pattern of a month's abbreviation."""
_NAMES: Final = {
    "-10:00": "HST",
    "-09:00": "AKST",
    "-08:00": "AKDT",
    "-07:00": "MST PDT",
    "-06:00": "MDT",
    "-05:00": "EST COT",
    "-04:00": "EDT",
    "-03:30": "NST",
    "-03:00": "ADT BRT",
    "-02:30": "NDT",
    "Z": "Z UT UTC GMT WET",
    "+01:00": "CET MEZ WEST WAT",
    "+02:00": "CEST MESZ EET SAST CAT",
    "+03:00": "EEST MSK EAT IDT TRT",
    "+05:00": "PKT",
    "+05:45": "NPT",
    "+07:00": "WIB ICT",
    "+08:00": "HKT SGT AWST WITA MYT PHT",
    "+09:00": "JST KST WIT",
    "+09:30": "ACST",
    "+10:00": "AEST",
    "+10:30": "ACDT",
    "+11:00": "AEDT",
    "+12:00": "NZST",
    "+13:00": "NZDT",
}
ZONE_OFFSETS: Final = {name: offset for offset, names in _NAMES.items() for name in names.split()}
"""The UTC offset, as ISO 8601 writes it, of each abbreviation that has only one meaning."""
AMBIGUOUS_ZONES: Final = {
    "AST": "-04:00",
    "BST": "+01:00",
    "CDT": "-05:00",
    "CST": "-06:00",
    "IST": "+05:30",
    "PST": "-08:00",
}
"""The most common offset of each abbreviation that several zones use, such as Chicago and China."""
MAIL_ZONES: Final = {
    name: (ZONE_OFFSETS | AMBIGUOUS_ZONES)[name][:3]
    for name in ("EDT", "EST", "CDT", "CST", "MDT", "MST", "PDT", "PST")
}
"""The offsets in hours of the zones other than UTC that RFC 5322 defines."""
