"""Shredding: derives member columns and their structure from a column of JSON lists.

:mod:`alder_common.catalog.members` defines both. Columns are sparse here, so that their total size
follows the size of the text, however many members there are.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import reduce
from itertools import pairwise
from typing import Final, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder.arrow_take import take_rows
from alder.catalog import paths
from alder.catalog.field_types import EMPTY_LIST
from alder_common.arrays.buffers import numbers_of, single_array, string_parts, taken
from alder_common.arrays.json_tokens import Mask, Numbers, Tokens, Values, slices, unescaped
from alder_common.catalog import members
from alder_common.catalog.members import LIST, OBJECT, OPEN, OTHER, POSITION, TEXT, WIDE, Structure
from leaf.rows.pushed_rows import column_type

PATHS_MAX: Final = 1024
"""The limit on a field's member paths. The deepest paths with the most keys become open."""
DEPTH_MAX: Final = 24
"""A member path with this many steps is open."""
KEY_BYTES_MAX: Final = 512
"""A member path whose objects have a longer key is open."""
RUN_BYTES: Final = 2 << 20
"""How much JSON is parsed at once. Parsing needs some 20 times as much memory."""
_TYPES: Final = {
    "bool": pa.bool_(),
    "int": pa.int64(),
    "float": pa.float64(),
    "string": pa.string(),
    LIST: pa.int64(),
    OBJECT: pa.bool_(),
    TEXT: pa.string(),
}
_EXACT_MAX: Final = 1 << 53
_STEP: Final = re.compile(r"\.(?:[^.\\]|\\.)+", re.DOTALL)
_NUMBER: Final = "number"
_FIRST_BYTES: Final = {_NUMBER: "", "string": '"', "bool": "tf", LIST: "[", OBJECT: "{", "": "n"}
_KINDS: Final = np.ones(256, np.uint8)
"""For a value's first byte, a bit that stands for an entry of _FIRST_BYTES."""
for _bit, _bytes in enumerate(_FIRST_BYTES.values()):
    _KINDS[list(_bytes.encode())] = 1 << _bit


class Sparse(NamedTuple):
    """A column's values without nulls, and their rows: None if they are the first rows."""

    values: pa.Array
    rows: Numbers | None = None

    @property
    def size_bytes(self) -> int:
        """The memory of the column, with an allowance for its Python objects."""
        return 512 + int(self.values.nbytes) + (0 if self.rows is None else self.rows.nbytes)

    def dense(self, count: int) -> pa.Array:
        """The column of a table with ``count`` rows."""
        if len(self.values) == count:
            return self.values
        places, own = np.full(count, -1, np.int32), np.arange(len(self.values))
        places[own if self.rows is None else self.rows] = own
        return take_rows(self.values, pa.array(places, mask=places < 0))


class Found(NamedTuple):
    """The values of a member column, and where they are in the text. Strings exclude quotes."""

    values: pa.Array
    source: Values

    def sparse(self) -> Sparse:
        """The column without its source."""
        rows = self.source.rows
        return Sparse(self.values, rows if len(rows) and rows[-1] >= len(rows) else None)


@dataclass(frozen=True, slots=True)
class Shredded:
    """The structure of some lists, and the member columns that it names."""

    structure: Structure
    columns: Mapping[str, Sparse]
    rows: int

    @property
    def size_bytes(self) -> int:
        """Estimates the memory of the columns and the structure."""
        flags = sum(128 + len(flag) for flag in self.structure)
        return 512 + flags + sum(one.size_bytes for one in self.columns.values())

    def table_rows(self, table: str) -> int:
        """The number of rows of a result of :func:`table_of`."""
        if not table:
            return self.rows
        lengths = self.columns.get(f"{LIST}:{table}")
        return 0 if lengths is None else int(numbers_of(lengths.values).sum())


def member_type(name: str) -> pa.DataType:
    """The Arrow type of a member column."""
    return _TYPES[name.partition(":")[0]]


def value_type(name: str) -> pa.DataType:
    """The Arrow type of any column of a segment."""
    return member_type(name) if name.startswith((f"{LIST}:", f"{OBJECT}:")) else column_type(name)


def list_columns(field: str) -> tuple[str, str]:
    """The stored columns that have a field's lists as JSON. A row has a value in at most one."""
    return f"json:{field}", f"{EMPTY_LIST}:{field}"


def list_texts(columns: Sequence[pa.Array], rows: int) -> pa.Array:
    """Combines those of the :func:`list_columns` that exist."""
    return reduce(pc.coalesce, columns) if columns else pa.nulls(rows, pa.string())


def path_of(name: str) -> str:
    """The path of a member column or of a flag."""
    return name.partition(":")[2]


def table_of(name: str) -> str:
    """The path of the list whose elements are a column's rows; "" for the rows of the field."""
    return members.list_path(path_of(name))


def run_bounds(texts: pa.Array) -> list[int]:
    """Divides texts into runs of about RUN_BYTES: the first row of each, and the last one's end."""
    offsets, _ = string_parts(texts)
    begins = offsets.searchsorted(np.arange(offsets[0], offsets[-1], RUN_BYTES))
    return sorted({0, *begins.tolist(), len(texts)})


def runs(texts: pa.Array) -> list[pa.Array]:
    """The texts of each run."""
    return [texts[begin:end] for begin, end in pairwise(run_bounds(texts))]


def shred(texts: pa.Array, field: str) -> Shredded:
    """Parses a field's JSON. Values that are not lists give the field the flag OTHER."""
    return concatenated(field, [shred_run(run, field)[0] for run in runs(texts)])


def concatenated(field: str, parts: Sequence[Shredded]) -> Shredded:
    """Combines the results for adjacent rows."""
    if len(parts) == 1:
        return parts[0]
    structure = united(field, (part.structure for part in parts))
    names = structure.intersection(name for part in parts for name in part.columns)
    sizes = {one: [part.table_rows(one) for part in parts] for one in set(map(table_of, names))}
    columns = {
        name: _joined(name, [part.columns.get(name) for part in parts], sizes[table_of(name)])
        for name in names
    }
    return Shredded(structure, columns, sum(part.rows for part in parts))


def _joined(name: str, parts: Sequence[Sparse | None], sizes: Sequence[int]) -> Sparse:
    values = single_array(pa.chunked_array([one.values for one in parts if one], member_type(name)))
    if len(values) in (0, sum(sizes)):
        return Sparse(values)
    rows = [
        begin + (np.arange(len(one.values)) if one.rows is None else one.rows)
        for one, begin in zip(parts, np.cumsum([0, *sizes]), strict=False)
        if one
    ]
    return Sparse(values, np.concatenate(rows))


def shred_run(texts: pa.Array, field: str) -> tuple[Shredded, dict[str, Found]]:
    """Parses one of the :func:`runs`, and also reports where the values are."""
    tokens = Tokens(texts)
    columns: dict[str, Found] = {}
    level, budget = {field: tokens.containers(tokens.roots(), "[")}, PATHS_MAX
    all_lists = len(level[field].rows) == len(texts) - texts.null_count
    flags = set() if all_lists else {f"{OTHER}:{field}"}
    for depth in range(DEPTH_MAX + 1):
        lists, objects = {}, {}
        counts: dict[str, int] = defaultdict(int)
        for path, values in level.items():
            for kind, own in _by_kind(tokens, values):
                if kind == LIST:
                    lengths, lists[path] = tokens.elements(own)
                    columns[f"{LIST}:{path}"] = Found(pa.array(lengths), own)
                    counts[path] += 1
                    continue
                if kind == OBJECT:
                    objects[path] = tokens.members(own)
                    counts[path] += _key_count(objects[path].keys)
                typed = _typed(tokens, kind, own)
                columns.update({f"{tag}:{path}": one for tag, one in typed.items()})
                flags.update(f"{flag}:{path}" for flag in _value_flags(typed, len(own.rows)))
        closed, budget = _within_budget(counts, budget if depth < DEPTH_MAX else 0)
        flags.update(f"{OPEN}:{path}" for path in counts.keys() - closed)
        level = {members.elements(path): lists[path] for path in closed if path in lists}
        for path in closed:
            for key, position, values in objects.get(path, ()):
                level[members.child(path, key)] = values
                flags.add(f"{POSITION}{position}:{members.child(path, key)}")
        if not level:
            break
    sparse = {name: one.sparse() for name, one in columns.items()}
    return Shredded(frozenset(flags.union(columns)), sparse, len(texts)), columns


def extract(texts: pa.Array, name: str) -> Sparse:
    """Reads one member column, whatever the limits. TEXT is as it was written."""
    parts, sizes = [], []
    for run in runs(texts):
        tokens = Tokens(run)
        values, rows = tokens.roots(), len(run)
        for step in _steps(path_of(name)):
            if step == members.ELEMENTS:
                _, values = tokens.elements(tokens.containers(values, "["))
                rows = len(values.rows)
            else:
                values = tokens.members(tokens.containers(values, "{")).of(paths.split(step)[1])
        parts.append(_with_tag(tokens, values, name.partition(":")[0]))
        sizes.append(rows)
    return _joined(name, parts, sizes)


def _with_tag(tokens: Tokens, values: Values, tag: str) -> Sparse | None:
    if tag == TEXT:
        values = values.where(tokens.data.take(values.begins) != ord("n"))
        return Found(slices(tokens.data, values.begins, values.ends), values).sparse()
    for kind, own in _by_kind(tokens, values):
        if kind == tag == LIST:
            return Found(pa.array(tokens.elements(own)[0]), own).sparse()
        if kind in (tag, _NUMBER) and tag in (typed := _typed(tokens, kind, own)):
            return typed[tag].sparse()
    return None


def may_have(structure: Structure, name: str) -> bool:
    """False if the structure shows that a member column has only nulls."""
    tag, _, path = name.partition(":")
    if any(f"{one}:{path}" in structure for one in ([*_TYPES, OTHER] if tag == TEXT else [tag])):
        return True
    for step in reversed(_steps(path)):
        path = path.removesuffix(step)
        if f"{OPEN}:{path}" in structure:
            return True
    return False


def united(field: str, structures: Iterable[Structure]) -> Structure:
    """The structure of several sets of lists together, within the same limits as each of them."""
    distinct = set(structures) - {frozenset()}
    if len(distinct) == 1:
        return distinct.pop()
    tags: dict[str, set[str]] = defaultdict(set)
    below: dict[str, set[str]] = defaultdict(set)
    for flag in frozenset().union(*distinct):
        tag, _, path = flag.partition(":")
        tags[path].add(tag)
        if tag == LIST:
            below[path].add(members.elements(path))
        elif tag.startswith(POSITION):
            below[path.removesuffix(_steps(path)[-1])].add(path)
    flags: set[str] = set()
    level, budget = [field], PATHS_MAX
    while level:
        counts = {
            path: len(below[path])
            for path in level
            if OPEN not in tags[path]
            and len(below[path]) - (LIST in tags[path]) <= members.KEYS_MAX
        }
        closed, budget = _within_budget(counts, budget)
        flags.update(f"{OPEN}:{path}" for path in set(level).difference(closed))
        for path in level:
            positions = [tag for tag in tags[path] if tag.startswith(POSITION)]
            lower = sorted(positions, key=lambda tag: int(tag[1:]))[:-1]
            flags.update(f"{tag}:{path}" for tag in tags[path].difference(lower))
        level = [child for path in closed for child in below[path]]
    return frozenset(flags)


def _steps(path: str) -> list[str]:
    return _STEP.findall(path, len(members.field_path(path)))


def _key_count(keys: pa.Array) -> int:
    """The number of keys; more than any budget if they exceed a limit."""
    longest = np.diff(string_parts(keys)[0]).max(initial=0)
    fits = len(keys) <= members.KEYS_MAX and longest <= KEY_BYTES_MAX
    return len(keys) if fits else PATHS_MAX + 1


def _within_budget(counts: Mapping[str, int], budget: int) -> tuple[list[str], int]:
    """Given each path's number of children, the paths that are not open, and the budget left."""
    closed = []
    for path in sorted(counts, key=lambda path: (counts[path], path)):
        if counts[path] <= budget:
            budget -= counts[path]
            closed.append(path)
    return closed, budget


def _by_kind(tokens: Tokens, values: Values) -> Iterator[tuple[str, Values]]:
    kinds = _KINDS.take(tokens.data.take(values.begins))
    present = int(np.bitwise_or.reduce(kinds))
    for bit, (kind, first) in enumerate(_FIRST_BYTES.items()):
        if kind and present >> bit & 1:
            own = values.where(kinds == 1 << bit)
            own = tokens.containers(own, first) if kind in (LIST, OBJECT) else own
            if len(own.rows):
                yield kind, own


def _typed(tokens: Tokens, kind: str, values: Values) -> dict[str, Found]:
    """Converts values of one kind, other than lists, to columns by tag."""
    if kind == "string":
        values = values.where(tokens.data.take(values.ends - 1) == ord('"'))
        if not len(values.rows):
            return {}
        begins = values.begins + 1
        inner = values._replace(begins=begins, ends=np.maximum(begins, values.ends - 1))
        return {kind: Found(unescaped(slices(tokens.data, inner.begins, inner.ends)), inner)}
    if kind != _NUMBER:
        return {kind: Found(pa.array(tokens.data.take(values.begins) != ord("f")), values)}
    texts = slices(tokens.data, values.begins, values.ends)
    offsets, data = string_parts(texts)
    is_float = np.zeros(len(texts), np.bool_)
    if (marks := (data == ord(".")) | (data > ord("9"))).any():
        is_float = np.diff(np.append(0, np.cumsum(marks, dtype=np.int32)).take(offsets)) > 0
    found = {}
    for tag, mask, parse in (("int", ~is_float, _integers), ("float", is_float, _floats)):
        if mask.any():
            numbers, fits = parse(texts if mask.all() else texts.filter(mask))
            if fits.any():
                numbers = numbers if fits.all() else taken(numbers, np.flatnonzero(fits))
                found[tag] = Found(numbers, values.where(mask).where(fits))
    return found


def _integers(texts: pa.Array) -> tuple[pa.Array, Mask]:
    """Parses numbers, and marks those that the type can hold."""
    with suppress(pa.ArrowInvalid):
        return texts.cast(pa.int64()), np.ones(len(texts), np.bool_)
    wide = _matching(texts, r"^-?\d{1,19}$").cast(pa.decimal128(19))
    fits = pc.and_(pc.greater_equal(wide, -(1 << 63)), pc.less_equal(wide, (1 << 63) - 1))
    return pc.if_else(fits, texts, "0").cast(pa.int64()), np.asarray(fits.fill_null(False))


def _floats(texts: pa.Array) -> tuple[pa.Array, Mask]:
    try:
        numbers = texts.cast(pa.float64())
    except pa.ArrowInvalid:
        numbers = _matching(texts, r"^-?\d+(\.\d+)?([eE][-+]?\d+)?$").cast(pa.float64())
    return numbers, np.isfinite(np.asarray(numbers))


def _matching(texts: pa.Array, pattern: str) -> pa.Array:
    return pc.if_else(pc.match_substring_regex(texts, pattern), texts, None)


def _are_numerals(strings: pa.Array) -> bool:
    # The first string usually decides, without the cost of compiling the pattern for Arrow.
    if not re.fullmatch(members.NUMERAL, strings[0].as_py()):
        return False
    return not pc.match_substring_regex(strings, members.NUMERAL).false_count


def _value_flags(typed: Mapping[str, Found], count: int) -> Iterator[str]:
    if sum(len(one.values) for one in typed.values()) < count:
        yield OTHER
    if "string" in typed and not _are_numerals(typed["string"].values):
        yield members.WORDS
    if "int" in typed:
        numbers = numbers_of(typed["int"].values)
        if numbers.min() < -_EXACT_MAX or numbers.max() > _EXACT_MAX:
            yield WIDE
