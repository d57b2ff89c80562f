"""Parses the body of a bulk request into actions."""

import codecs
from typing import Final

import msgspec
import orjson

from alder.common_errors import invalid, over_limit
from alder_server.gateways.intake.broken_text import repaired_json
from alder_server.gateways.intake.collections import RECORDS_MAX

ID_BYTES_MAX: Final = 512
INDEX_CHARACTERS_MAX: Final = 255
ACTION_BYTES_MAX: Final = 64 << 10
_KINDS: Final = ("index", "create", "update", "delete")
IGNORED: Final = (
    "_routing", "_type", "dynamic_templates", "require_data_stream", "retry_on_conflict", "routing",
)  # fmt: skip
"""The members of an action that don't change which documents are stored."""
_KNOWN: Final = frozenset(("_index", "_id", *IGNORED))


class Action(msgspec.Struct, frozen=True, gc=False):
    """An action line. ``problem`` says why its item must fail."""

    kind: str
    index_name: str
    id: str | int | None
    problem: str = ""


def split(body: bytes, index_name: str) -> tuple[list[Action], list[bytes]]:
    """Returns the actions, and the line after each; that of a deletion is empty.

    A malformed action fails the request, because the lines after it can't be told apart.
    """
    parts = repaired_json(body.removeprefix(codecs.BOM_UTF8)).split(b"\n", 2 * RECORDS_MAX)
    if not parts[-1]:
        parts.pop()
    if len(parts) > 2 * RECORDS_MAX:
        raise over_limit(f"the request has more than {2 * RECORDS_MAX:,} lines; send fewer at once")
    actions: list[Action] = []
    sources: list[bytes] = []
    lines, previous = iter(parts), None
    for line in lines:
        if line != previous:  # Without ids, all action lines are usually the same.
            if not line.strip():
                continue
            action, previous = _parsed(line, index_name, len(actions) + 1), line
        source = b"" if action.kind == "delete" else next(lines, None)
        if source is None:
            raise invalid(f"the last action, {action.kind}, lacks the line with its document")
        actions.append(action)
        sources.append(source.strip())
    if not actions:
        raise invalid('the body has no actions; send {"index":{}} and a document on the next line')
    return actions, sources


def action_of(kind: str, index_name: object, id_: object, problem: str = "") -> Action:
    """Validates the members of an action."""
    if not isinstance(index_name, str) or not 0 < len(index_name) <= INDEX_CHARACTERS_MAX:
        problem = f"give an index of 1 to {INDEX_CHARACTERS_MAX} characters in the URL or _index"
        return Action(kind, "", None, problem)
    if type(id_) is int or (type(id_) is str and 0 < len(id_.encode()) <= ID_BYTES_MAX):
        return Action(kind, index_name, id_, problem)
    if id_ is not None or kind in ("update", "delete"):
        problem = f"_id must be a string of 1 to {ID_BYTES_MAX} bytes"
    return Action(kind, index_name, None, problem)


def _parsed(line: bytes, index_name: str, number: int) -> Action:
    if len(line) > ACTION_BYTES_MAX:
        raise invalid(f"the line of action {number} exceeds {ACTION_BYTES_MAX >> 10} KiB")
    try:
        # winston counts its attempts in a second member.
        [(kind, members)] = (one for one in orjson.loads(line).items() if one[0] in _KINDS)
    except ValueError, AttributeError:
        kind = members = None
    if kind is None or not isinstance(members, dict):
        raise invalid(
            f'action {number} is malformed; it must be a line such as {{"index":{{}}}}, with one '
            f"of {', '.join(_KINDS)}"
        )
    if kind == "index" and members.get("op_type") in ("index", "create"):  # As pino sends it.
        kind = members.pop("op_type")
    problem = ""
    for name in members:
        is_default = members[name] is None or (name, members[name]) == ("require_alias", False)
        if name not in _KNOWN and not is_default:
            problem = f"Alder does not support {name[:40]} in an action; leave it out"
    return action_of(kind, members.get("_index") or index_name, members.get("_id"), problem)
