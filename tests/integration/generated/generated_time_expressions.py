"""Typed expressions over dates and times, with calls derived from DuckDB's catalog.

One template serves both systems. A name that ends in ``AS_TIME`` loses that suffix for Alder, and
is a column or macro of its own in the model. ``PARAMETER '...'`` is a parameter for Alder, and a
``TIMESTAMPTZ`` literal in the model.
"""

import datetime as dt
import random
import re
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache
from zoneinfo import ZoneInfo

import duckdb

ZONES = ("America/New_York", "Asia/Kolkata", "Asia/Kathmandu", "Australia/Lord_Howe")
AS_TIME = "_AS_TIME"
EXCLUDED = {
    "current_date": "reads the clock",
    "current_localtime": "reads the clock",
    "current_localtimestamp": "reads the clock",
    "get_current_time": "reads the clock",
    "get_current_timestamp": "reads the clock",
    "now": "reads the clock",
    "today": "reads the clock",
    "transaction_timestamp": "reads the clock",
    "approx_quantile": "is approximate",
    "json_copy_strftime_if_date": "is internal to COPY, which Alder does not have",
    "json_copy_strftime_if_timestamp": "is internal to COPY, which Alder does not have",
}
"""Functions that are not generated, apart from those that Alder refuses in every zone."""

_KINDS = {
    "TIMESTAMP WITH TIME ZONE": "instant", "TIMESTAMP": "wall", "DATE": "date", "TIME": "time",
    "TIME WITH TIME ZONE": "timetz", "INTERVAL": "interval", "VARCHAR": "text", "BIGINT": "number",
    "INTEGER": "number", "DOUBLE": "fraction", "BOOLEAN": "boolean", "VARCHAR[]": "texts",
}  # fmt: skip
_WRITTEN_OUT = re.compile(r"make_|(try_)?strptime|to_timestamp|range|generate_series|equi_width")
"""Arbitrary arguments would make these fail or return huge lists, so ``FORMS`` has their calls."""
_NOT_IMPLEMENTED = re.compile(
    r"(era|week.*|yearweek|iso.*|dayof(week|year))\(<interval>\)|timezone\w*\(<(interval|date)>\)"
)
"""Overloads that the catalog lists, but that fail for every value."""
_ALSO_FOR_NUMBERS = ("add", "subtract", "isfinite", "isinf")
"""These do not say that a text field is meant as a time."""

_UNITS = "year quarter month week day day hour hour minute second millisecond decade isoyear"
_LOCAL = "'%Y-%m-%d %H:%M:%S'"
_FIELDS = "year(<same>), month(<same>), day(<same>)"
WORDS = {
    "unit": [f"'{one}'" for one in _UNITS.split()],
    "clock_unit": ["'hour'", "'minute'", "'second'", "'microsecond'"],
    "part": [
        f"'{one}'"
        for one in f"{_UNITS} dow isodow doy yearweek epoch julian era timezone timezone_hour "
        "timezone_minute microseconds century".split()
    ],
    "zone": [f"'{one}'" for one in (*ZONES, "UTC", "Europe/Berlin")],
    "format": [
        _LOCAL, "'%Y-%m-%d'", "'%H:%M'", "'%d.%m.%y %I:%M %p'", "'%a %-d %b, week %U, day %j'",
        "'%c'", "'%x %X'", "'%G-%V-%u'", "'%S.%f'", "'%H:%M:%S.%g'", "'%H:%M%z'", "'%H %Z'",
        "'100%% at %-H'",
    ],
    "width": [
        f"INTERVAL '{one}'"
        for one in ("15 minutes", "1 hour", "6 hours", "1 day", "2 days", "1 week", "1 month")
    ],
    "step": [f"INTERVAL '{one}'" for one in ("1 day", "12 hours", "90 minutes", "1 day 1 hour")],
    "op": ["=", "<>", "<", "<=", ">", ">=", "IS DISTINCT FROM", "IS NOT DISTINCT FROM"],
    "sign": ["+", "-"],
    "not": ["", "", "NOT "],
    "direction": ["ASC", "DESC", "ASC NULLS FIRST", "DESC NULLS LAST"],
    "extreme": ["min", "max"],
    "choice": ["coalesce", "greatest", "least"],
    "time_type": ["DATE", "TIMESTAMP", "TIMESTAMPTZ"],
    "stored": ["<t>_time", "<t>_time", "<t>stamp", "<t>stamp", "<t>fine", "<t>visit.began"],
    "text_field": ["<t>iso", "<t>varied", "<t>bare"],
    "text_time": [f"<text_field>{AS_TIME}"],
}  # fmt: skip
"""What a hole such as ``<unit>`` stands for. ``<t>`` is the alias of the table, if it has one."""

LEAVES = {
    "instant": ["<stored>"] * 7 + ["<t>stamps[1]"],
    "wall": ["<stored>::TIMESTAMP", "<stored>::TIMESTAMP", "(<stored> AT TIME ZONE <zone>)"],
    "date": ["<t>born", "<t>born", "<stored>::DATE"],
    "time": ["<stored>::TIMESTAMP::TIME", "TIME '02:15:00'", "TIME '01:45:00.5'"],
    "timetz": ["<stored>::TIMETZ", "<stored>::TIMETZ", "TIMETZ '01:30:00+05:45'"],
    "interval": [
        "INTERVAL 1 DAY", "INTERVAL 1 DAY", "INTERVAL 24 HOUR", "INTERVAL 30 MINUTE",
        "INTERVAL 1 MONTH", "INTERVAL 1 YEAR", "INTERVAL '1 month 1 day 2 hours'",
        "INTERVAL '1 day -3 hours'", "INTERVAL '-1 week'", "INTERVAL (<t>k) DAY",
        "INTERVAL (<t>k) HOUR",
    ],
    "number": ["<t>k::INTEGER", "1", "2", "7"],
    "fraction": ["1.5", "2"],
    "text": ["<stored>::VARCHAR", "strftime(<stored>, <format>)", "<text_field>"],
    "boolean": ["(<stored> <op> <instant_bound>)"],
    "list": ["<t>stamps", "[<stored>, <stored>]"],
    "nested": ["{'a': <stored>, 'b': <t>born}"],
}  # fmt: skip

FORMS = {
    "instant": [
        "<wall!>::TIMESTAMPTZ", "<date>::TIMESTAMPTZ", "<text_time>::TIMESTAMPTZ",
        "<time_text>::TIMESTAMPTZ", "TRY_CAST(<time_text> AS TIMESTAMPTZ)",
        "(<wall!> AT TIME ZONE <zone>)", "(<instant!> <sign> <interval>)",
        "date_add(<instant!>, <interval>)", "date_trunc(<unit>, <instant!>)",
        "<choice>(<instant>, <moment>)", "<choice>(<moment>, <instant>)",
        "<choice>(<stored>, <local_string>)", "nullif(<instant>, <instant_constant>)",
        "(CASE WHEN <boolean> THEN <instant> ELSE <moment> END)",
        "(CASE <t>k WHEN 0 THEN <date> WHEN 1 THEN <wall> ELSE <instant> END)",
        "if(<t>k > 1, <moment>, <instant>)", "to_timestamp(<t>seconds)",
        "to_timestamp(epoch(<instant!>))", f"epoch_ms{AS_TIME}(<t>millis)",
        "make_timestamptz(<t>millis * 1000)", f"make_timestamptz({_FIELDS}, 2, 15, 0)",
        f"make_timestamptz({_FIELDS}, hour(<same>), 45, 1.5, <zone>)",
        "strptime(strftime(<instant>, '%Y-%m-%d %H:%M') || ' +0545', '%Y-%m-%d %H:%M %z')",
        "try_strptime(strftime(<wall>, '%Y-%m-%d %H:%M ') || <zone>, '%Y-%m-%d %H:%M %Z')",
        "uuid_extract_timestamp(printf('%012x70008000000000000000', <t>millis)::UUID)",
        "list_max(<list>)", "(<list>)[-1]", "({'a': <instant>}).a",
    ],
    "wall": [
        "<instant!>::TIMESTAMP", "<date>::TIMESTAMP", "<time_text>::TIMESTAMP",
        "TRY_CAST(<instant!> AS TIMESTAMP)", "<wall>::TIMESTAMP_S::TIMESTAMP",
        "(<instant!> AT TIME ZONE <zone>)", "(<date> + <time>)", "(<date> <sign> <interval>)",
        "<choice>(<wall>, <date>)", f"make_timestamp({_FIELDS}, 2, 15, 0)",
        "make_timestamp(<t>millis * 1000)", "make_timestamp_ms(<t>millis)",
        "make_timestamp_ns(<t>millis * 1000000)",
        f"strptime(strftime(<instant!>, {_LOCAL}), {_LOCAL})",
        "try_strptime(strftime(<instant!>, <format>), ['%Y-%m-%d', '%d.%m.%y %I:%M %p'])",
    ],
    "date": [
        "<instant!>::DATE", "<instant!>::DATE", "<wall!>::DATE", "<time_text>::DATE",
        "TRY_CAST(<instant!> AS DATE)", "<t>day_text::DATE", f"make_date({_FIELDS})",
        "make_date((<t>seconds // 86400)::INTEGER)", "<choice>(<date>, <date_constant>)",
        "make_date({'year': year(<same>), 'month': month(<same>), 'day': 1})",
    ],
    "time": ["<wall>::TIME", "<timetz>::TIME", "make_time(hour(<same>), minute(<same>), 1.5)"],
    "timetz": ["<instant!>::TIMETZ", "<time>::TIMETZ", "(<timetz> AT TIME ZONE <zone>)"],
    "interval": ["(<instant!> - <moment>)", "(<moment> - <instant!>)", "age(<instant!>, <moment>)"],
    "number": [
        "hour(<instant!>)", "extract(day FROM <instant!>)", "extract(hour FROM <moment>)",
        "days_in_month(<instant!>)", "date_diff(<unit>, <moment>, <instant!>)", "len(<list>)",
        "length(<instant>::VARCHAR)", "list_position(<list>, <instant>)",
    ],
    "fraction": [
        "epoch(<instant!>)", "date_part(CASE WHEN <t>k > 1 THEN 'hour' ELSE 'day' END, <instant!>)",
    ],
    "text": [
        "<any>::VARCHAR", "<instant>::VARCHAR", "TRY_CAST(<any> AS VARCHAR)", "('at ' || <scalar>)",
        "(<instant> || ' ' || <date>)", "concat(<scalar>, '/', <instant>)", "concat('at ', <any>)",
        "concat_ws(' ', <instant>, <scalar>)", "format('{} on {}', <instant>, <date>)",
        "format('{:>34}', <scalar>)", "printf('%s', <scalar>)", "printf('%d %s', <t>k, <instant>)",
        "to_json(<any>)::VARCHAR", "<any>::JSON::VARCHAR", "json_quote(<any>)::VARCHAR",
        "json_object('a', <any>)::VARCHAR", "json_array(<instant>, <any>)::VARCHAR",
        "array_to_json(<list>)::VARCHAR", "row_to_json({'a': <any>})::VARCHAR",
        "(json_object('a', <instant>) ->> 'a')", "array_to_string(<list>, '; ')",
        "array_to_string_comma_default(<list>)", "list_string_agg(<list>)",
        "list_aggregate(<list>, 'string_agg', '; ')", "left(<instant>::VARCHAR, 13)",
        "upper(<text>)", "(<text_field> || '!')", "typeof(<moment>)", "<time_text>",
        "strftime(<instant!>, <format>)",
    ],
    "boolean": [
        *["(<instant!> <op> <instant_bound>)"] * 4, "(<instant_bound> <op> <instant!>)",
        "(<instant!> <not>BETWEEN <instant_bound> AND <instant_bound>)",
        "(<instant!> <not>IN (<instant_bound>, <instant_bound>, <instant_bound>))",
        "(<instant!> <op> <moment>)", "(<moment> <op> <instant!>)", "(<wall!> <op> <wall_bound>)",
        "(<date> <op> <date_bound>)", "(<date> <not>IN (<date_bound>, <date_bound>))",
        "(<date> <not>BETWEEN <date_bound> AND <date_bound>)",
        "(<instant> <not>BETWEEN <date> AND <moment>)", "(<instant> IN (<date>, <moment>))",
        "(date_trunc('day', <instant!>) <op> <date_bound>)", "(hour(<instant!>) <op> <number>)",
        "(strftime(<instant!>, '%Y-%m-%d') <op> <date_string>)",
        f"(strftime(<instant!>, {_LOCAL}) = <seconds_string>)",
        "(<instant>::VARCHAR LIKE '% 01:%')", "(<boolean> AND <boolean>)",
        "(<boolean> OR <boolean>)", "(NOT <boolean>)", "(<moment> IS <not>NULL)",
        "list_contains(<list>, <instant>)", "(<time> <op> TIME '02:00:00')",
    ],
    "list": [
        "[<instant>, <moment>]", "list_value(<date>, <instant>)", "list_sort(<list>)",
        "list_append(<list>, <instant>)", "[<date>, <date>]::TIMESTAMPTZ[]",
        "list_transform(<list>, lambda e: e + INTERVAL 1 DAY)",
        "list_filter(<list>, lambda e: hour(e) < 12)",
        "range(<same>, <same> + INTERVAL 2 DAY, <step>)",
        "generate_series(<same> - INTERVAL 1 DAY, <same> + INTERVAL 1 DAY, <step>)",
    ],
    "nested": [
        "{'a': <instant>, 'b': <moment>}", "{'a': <list>}", "[{'a': <instant>}]",
        "<list>::DATE[]", "<list>::TIMESTAMP[]", "<list>::VARCHAR[]", "MAP {'a': <instant>}",
        "{'a': <instant>}::STRUCT(a <time_type>)", "list_transform(<list>, lambda e: e::DATE)",
        "date_part(['day', 'hour', 'timezone'], <instant!>)",
        "range(<same>::DATE, <same>::DATE + 2, <step>)",
        "equi_width_bins(<same>::TIMESTAMP, <same>::TIMESTAMP + INTERVAL 1 DAY, 3, false)",
    ],
}  # fmt: skip
"""In ``<instant!>`` and ``<wall!>`` a time is needed, so a text field may stand there too.
All ``<same>`` of one form are the same stored time."""

ALTERNATIVES = {
    "moment": ["<instant>", "<wall>", "<date>", "<date>", "<constant>"],
    "scalar": ["<instant>"] * 4 + ["<wall>", "<date>", "<time>", "<timetz>", "<interval>"],
    "any": ["<scalar>", "<instant>", "<list>", "<nested>"],
    "time_text": [
        "<instant>::VARCHAR", "<wall>::VARCHAR", "<date>::VARCHAR", "(<date> || ' 02:15:00')",
        f"strftime(<instant!>, {_LOCAL})", f"(strftime(<instant!>, {_LOCAL}) || '+05:45')",
    ],
    "constant": ["<instant_constant>", "<wall_constant>", "<date_constant>"],
    "instant_constant": [
        "TIMESTAMPTZ <local_string>", "TIMESTAMPTZ <offset_string>", "<local_string>::TIMESTAMPTZ",
        "PARAMETER <offset_string>", "(TIMESTAMPTZ <local_string> <sign> INTERVAL 1 DAY)",
        "date_trunc('day', TIMESTAMPTZ <offset_string>)", "to_timestamp(<epoch>)",
        f"epoch_ms{AS_TIME}(<epoch>000)", "(TIMESTAMP <local_string> AT TIME ZONE <zone>)",
        "(<date_string> || ' 01:30')::TIMESTAMPTZ",
    ],
    "wall_constant": [
        "TIMESTAMP <local_string>", "TIMESTAMP <local_string>",
        "(DATE <date_string> + INTERVAL 2 HOUR)", f"strptime(<seconds_string>, {_LOCAL})",
    ],
    "date_constant": [
        "DATE <date_string>", "DATE <date_string>", "(DATE <date_string> + 1)",
        "(TIMESTAMPTZ <offset_string>)::DATE",
    ],
    # Alder reads a string by its own layout, and DuckDB by the other operand's type. They agree
    # only if the string has no more parts than that type.
    "instant_bound": ["<local_string>", "<offset_string>", "<date_string>", *["<constant>"] * 2],
    "wall_bound": ["<local_string>", "<date_string>", "<constant>"],
    "date_bound": ["<date_string>", "<constant>"],
}  # fmt: skip
"""Holes that stand for one of several others, at the same depth."""

_SKIPPED = ("2026-03-08 02:00:00", "2026-03-08 02:30:00", "2026-10-04 02:15:00")
"""Local times that New York or Lord Howe does not have."""
_HOLE = re.compile(r"<([a-z_]+!?)>")


@dataclass(frozen=True)
class Call:
    """An overload of a scalar function, as a form with one hole for each argument."""

    form: str
    result: str


@cache
def catalog() -> list[tuple[str, str, list[str], str]]:
    """Name, kind, parameter types and result type of each overload with a time or interval."""
    with duckdb.connect() as connection:
        return connection.execute(
            "SELECT DISTINCT function_name, function_type, parameter_types, return_type "
            "FROM duckdb_functions() WHERE regexp_matches("
            "concat(parameter_types::VARCHAR, return_type), 'DATE|TIME|INTERVAL') ORDER BY ALL"
        ).fetchall()


@cache
def calls() -> list[Call]:
    """The scalar overloads whose types the grammar has."""
    found = []
    for name, function_type, parameters, result in catalog():
        kinds = [_KINDS.get(one, "") for one in parameters]
        if function_type != "scalar" or not kinds or not all(kinds) or _WRITTEN_OUT.match(name):
            continue
        # The age of one time reads the clock. Alder makes an instant of epoch_ms(number).
        if (name == "age" and len(kinds) == 1) or (name, kinds) == ("epoch_ms", ["number"]):
            continue
        holes = [_argument(name, kinds, index) for index in range(len(kinds))]
        if (name, kinds[:1]) == ("strftime", ["text"]):
            name += AS_TIME
        if name.isidentifier():
            form = f"{name}({', '.join(holes)})"
        else:
            form = f"({f' {name} '.join(holes)})" if len(holes) > 1 else f"({name} {holes[0]})"
        if not _NOT_IMPLEMENTED.fullmatch(form):
            found.append(Call(form, _KINDS.get(result, "other")))
    return list(dict.fromkeys(found))


def _argument(name: str, kinds: Sequence[str], index: int) -> str:
    kind = kinds[index]
    is_clock = bool({"time", "timetz", "interval"} & set(kinds))
    if kind == "texts":
        return "['hour', 'minute']" if is_clock else "['year', 'day', 'hour']"
    if kind == "text":
        if name == "strftime":
            return "<format>"
        if name in ("timezone", "time_bucket"):
            return "<zone>"
        return "<clock_unit>" if is_clock else "<part>" if name.endswith("part") else "<unit>"
    if (name, index) == ("time_bucket", 0):
        return "INTERVAL 15 MINUTE" if "time" in kinds else "<width>"
    if (name, kind) == ("timezone", "interval") and len(kinds) == 2:
        return "INTERVAL '5 hours 45 minutes'"
    if kind in ("number", "fraction"):
        return "<t>k::INTEGER" if kind == "number" else "1.5"
    # Text as the third argument of time_bucket is a zone.
    is_ambiguous = name in _ALSO_FOR_NUMBERS or (name, index) == ("time_bucket", 2)
    return f"<{kind}!>" if kind in ("instant", "wall") and not is_ambiguous else f"<{kind}>"


@cache
def weighted_calls(result: str = "") -> list[Call]:
    """The calls with this result, or all. Calls on instants use the zone, so they repeat."""
    chosen = [one for one in calls() if result in ("", one.result)]
    return [one for one in chosen for _ in range(4 if "<instant" in one.form else 1)]


class Expressions:
    """Fills the holes of forms. Literals are times of the rows, so that conditions match some."""

    def __init__(self, chance: random.Random, zone: str, instants: Sequence[dt.datetime]) -> None:
        self._chance = chance
        self._zone = ZoneInfo(zone)
        self._instants = instants

    def fill(self, form: str, depth: int, table: str = "") -> str:
        """The form with its holes filled by expressions of at most ``depth`` nested forms."""
        same = self._chance.choice(WORDS["stored"])
        form = form.replace("<same>", same)
        return _HOLE.sub(lambda hole: self._hole(hole[1], depth, table), form)

    def _hole(self, name: str, depth: int, table: str) -> str:
        chance = self._chance
        if name == "t":
            return table
        if name.endswith("_string") or name == "epoch":
            return self._literal(name)
        if name.endswith("!"):
            if chance.random() < 0.3:
                field = "<text_time>" if name == "instant!" else f"<t>day_text{AS_TIME}"
                return self.fill(field, 0, table)
            name = name[:-1]
        if name in WORDS or name in ALTERNATIVES:
            return self.fill(chance.choice(WORDS.get(name) or ALTERNATIVES[name]), depth, table)
        if depth <= 0 or chance.random() < 0.35:
            return self.fill(chance.choice(LEAVES[name]), 0, table)
        return self.computed(name, depth - 1, table)

    def computed(self, kind: str, depth: int, table: str = "") -> str:
        """A call or another form of this kind, with arguments of at most this depth."""
        # The only calls that return a boolean are isfinite and isinf, which are constant here.
        derived = [] if kind == "boolean" else weighted_calls(kind)
        if derived and self._chance.random() < 0.35:
            return self.fill(self._chance.choice(derived).form, depth, table)
        return self.fill(self._chance.choice(FORMS[kind]), depth, table)

    def _literal(self, name: str) -> str:
        chance = self._chance
        instant = chance.choice(self._instants)
        local = instant.astimezone(self._zone).replace(tzinfo=None)
        if name == "epoch":
            return str(int(instant.timestamp()))
        if name == "date_string":
            return f"'{local.date()}'"
        if name == "seconds_string":
            return f"'{local.isoformat(' ', 'seconds')}'"
        if name == "offset_string":
            shifted = instant.astimezone(ZoneInfo(chance.choice((*ZONES, "UTC"))))
            return f"'{shifted.isoformat(chance.choice(' T')).replace('+00:00', 'Z')}'"
        if chance.random() < 0.1:
            return f"'{chance.choice(_SKIPPED)}'"
        return f"'{local.isoformat(chance.choice('  T'))}'"
