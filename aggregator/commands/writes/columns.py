"""Decides which fields the columns of an INSERT go to, and how their values are converted."""

import re
from collections.abc import Mapping, Sequence
from typing import Final

import pyarrow as pa

from aggregator.statement import tree
from aggregator.values.types import INTEGERS, Kind, named_type
from alder.catalog.paths import matching
from alder.common_errors import invalid
from alder.contract.arrow_ipc import SQL_TYPE_KEY

ANY_NUMBER: Final = "NUMBER"
"""The type of a field that has had only integers so far. It accepts fractions too."""
_PLAIN_TYPE: Final = re.compile(r"[A-Z_]+( WITH TIME ZONE|\(\d+,\d+\))?(\[\])?")
_ELEMENTS: Final = (
    r"""list_transform(regexp_extract_all(a0, '(?s)"(?:[^"\\]|\\.)*"|[^\s,{}][^,{}]*'), """
    r"""lambda e: CASE WHEN e[1] = '"' THEN regexp_replace(e[2:-2], '(?s)\\(.)', '\1', 'g') """
    "WHEN upper(rtrim(e)) <> 'NULL' THEN rtrim(e) END)"
)
"""The elements of one of PostgreSQL's array literals."""
_BYTES: Final = (
    r"CASE WHEN regexp_full_match(a0, '\\x[[:xdigit:]]*') THEN unhex(a0[3:]) ELSE a0::BLOB END"
)


def sql_type(field: pa.Field) -> str:
    """The SQL type of a result column."""
    return str(field.metadata[SQL_TYPE_KEY].decode())


def plain_type(name: str) -> str:
    """A type that is safe inside SQL. A nested one becomes JSON, and any other "", for any type."""
    if name.startswith(("STRUCT", "MAP")) or name.endswith("[][]"):
        return "JSON"
    return name if _PLAIN_TYPE.fullmatch(name) and name != "VARIANT" else ""


def target_names(listed: Sequence[str], known: Mapping[str, str], count: int) -> list[str]:
    """The field for each of ``count`` columns. Raises AlderError(INVALID_ARGUMENT)."""
    names = [matching(one, known) or one for one in listed] or list(known)[:count]
    if len(names) != count:
        raise invalid(
            f"INSERT has {count} values in each row, but knows {len(names)} columns; list the "
            "columns, as in INSERT INTO t (a, b)"
        )
    check_distinct(names)
    return names


def check_distinct(names: Sequence[str]) -> None:
    """Raises AlderError(INVALID_ARGUMENT) if a name is repeated."""
    if len(set(names)) < len(names):
        twice = next(one for at, one in enumerate(names) if one in names[:at])
        raise invalid(f"two columns are named {twice}; give them different names")


def rows_of(query: tree.Node) -> list[list[tree.Node]]:
    """The expressions of a VALUES list; none for any other query."""
    rows: list[list[tree.Node]] = query.get("from_table", {}).get("values", [])
    return rows


def parameter_types(
    rows: Sequence[Sequence[tree.Node]], listed: Sequence[str], known: Mapping[str, str]
) -> dict[str, str]:
    """The type of the field for each of these values that is a parameter."""
    names = target_names(listed, known, len(rows[0])) if rows else []
    return {
        node["identifier"]: known[name].replace(ANY_NUMBER, "DECIMAL")
        for row in rows
        for node, name in zip(row, names, strict=True)
        if node["class"] == "PARAMETER" and name in known
    }


def with_floats(query: tree.Node, types: Sequence[str]) -> tree.Node:
    """Reads the fractions of a VALUES list as floats, unless their field has another type.

    As decimals, they would be rounded to a common scale, and give a new field that scale.
    """

    def converted(node: tree.Node, target: str) -> tree.Node:
        kind, text = tree.literal(node) or ("", "")
        is_float = kind == "NUMERIC" and target in {"", ANY_NUMBER, "FLOAT", "DOUBLE"}
        return tree.constant(kind, f"{float(text):.17e}") if is_float else node

    rows = [list(map(converted, row, types)) for row in rows_of(query)]
    return {**query, "from_table": {**query["from_table"], "values": rows}}


def conversion(source: str, target: str) -> str:
    """SQL that converts the column ``a0`` for a field. ``target`` is from :func:`plain_type`."""
    if target == ANY_NUMBER:
        if source in INTEGERS - {"HUGEINT"} or source == "JSON":
            return "a0"
        # As JSON, each number keeps its own type.
        return (
            "CASE WHEN a0::DOUBLE = trunc(a0::DOUBLE) THEN to_json(a0::HUGEINT) "
            "ELSE to_json(a0::DOUBLE) END"
        )
    # A stored timestamp is an instant, so a local time is read in the connection's zone.
    target = re.sub(r"^TIMESTAMP(?=\[|$)", "TIMESTAMP WITH TIME ZONE", target or plain_type(source))
    if target in {"", source} or (target == "JSON" and source != "VARCHAR"):
        return "a0"
    if source == "JSON" and named_type(target).kind is not Kind.LIST:
        return f"(a0 ->> '$')::{target}"
    if source == "VARCHAR" and target.endswith("[]"):
        return f"(CASE WHEN a0 LIKE '{{%}}' THEN {_ELEMENTS} ELSE a0::VARCHAR[] END)::{target}"
    return _BYTES if (source, target) == ("VARCHAR", "BLOB") else f"a0::{target}"
