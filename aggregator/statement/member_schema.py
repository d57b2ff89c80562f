"""What the planner knows about the values inside lists (:mod:`alder_common.catalog.members`)."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import lru_cache
from typing import Final

from aggregator.statement.assumptions import Assumptions, StringPath
from aggregator.statement.names import did_you_mean, nearest_of
from aggregator.statement.table_name import TableName
from alder.catalog import paths
from alder.catalog.field_types import NULL_TYPE, split_column_name, sql_type
from alder.errors import AlderError, Reason
from alder_common.catalog import members
from alder_common.catalog.members import Structure

_DETAILS: Final = frozenset({members.OPEN, members.WIDE, members.WORDS})


@dataclass(slots=True)
class Entry:
    """The tags of the values at one path, and the position of each key of its objects."""

    tags: set[str] = field(default_factory=set)
    keys: dict[str, int] = field(default_factory=dict)

    @property
    def is_open(self) -> bool:
        """True if the values may have members that the structure does not list."""
        return members.OPEN in self.tags or len(self.keys) > members.KEYS_MAX

    def ordered_keys(self) -> list[str]:
        """The keys, in an order that does not depend on which shard has which documents."""
        return sorted(self.keys, key=lambda key: (self.keys[key], key))


@lru_cache(64)
def entries(structure: Structure) -> Mapping[str, Entry]:
    """Groups the flags of a structure by path."""
    found: defaultdict[str, Entry] = defaultdict(Entry)
    for tag, path in map(split_column_name, structure):
        if tag.startswith(members.POSITION):
            parent, key = members.split_key(path)
            found[parent].keys[key] = max(int(tag[1:]), found[parent].keys.get(key, 0))
        else:
            found[path].tags.add(tag)
    return dict(found)


def described(structure: Structure, path: str) -> Iterator[tuple[str, str, list[str]]]:
    """The members below a path that have scalars or only nulls, with their SQL and stored types."""
    found = entries(structure)
    entry = found.get(path) or Entry()
    tags = sorted(entry.tags & members.SCALARS.keys())
    if entry.is_open or members.OTHER in entry.tags:
        tags.append("json")
    if members.is_member(path) and (tags or not entry.tags):
        yield members.shown(path), sql_type(tags) if tags else NULL_TYPE.strip('"'), tags
    if not entry.is_open:
        for key in entry.ordered_keys():
            yield from described(structure, members.child(path, key))
        if members.LIST in entry.tags:
            yield from described(structure, members.elements(path))


@dataclass(frozen=True, slots=True, eq=False)
class MemberSchema:
    """Describes the values of a field with lists, or of a member.

    A structure is fetched only when a method needs it, and leaves then check that its answer still
    holds. ``sources``: the paths that the values come from; a union has several. ``is_complete``:
    False if there may be other values too, so that only the names of members are of use.
    ``typed_lists_are_numeric``: the fields have no typed column for lists of strings or booleans.
    """

    assumptions: Assumptions
    sources: frozenset[StringPath]
    is_complete: bool = True
    typed_lists_are_numeric: bool = False

    @property
    def is_member(self) -> bool:
        """False if some of the values are those of a field itself."""
        return all(members.is_member(path) for _, path in self.sources)

    def tags(self) -> frozenset[str] | None:
        """The tags of the values; None if they are not known."""
        found = self._entries()
        if not self.is_complete or len(found) < len(self.sources):
            return None
        return frozenset[str]().union(*(one.tags for one in found.values())) - _DETAILS

    def has(self, flag: str) -> bool:
        """True if the values have the flag WIDE or WORDS."""
        return any(flag in one.tags for one in self._entries().values())

    def has_only(self, tag: str) -> bool:
        """True if the values that are known have this tag and no other."""
        return set[str]().union(*(one.tags for one in self._entries().values())) - _DETAILS == {tag}

    def has_long_numbers(self) -> bool:
        """True if the values have the flag OTHER, and it stands only for numbers beyond 64 bits.

        A field and its elements also have that flag if some values are stored in typed columns.
        """
        flagged = [at for (_, at), one in self._entries().items() if members.OTHER in one.tags]
        if not self.typed_lists_are_numeric:
            flagged = [path.removesuffix(members.ELEMENTS) for path in flagged]
        return bool(flagged) and all(map(members.is_member, flagged))

    def used_sources(self) -> frozenset[StringPath]:
        """The sources that have had values."""
        return frozenset(source for source, entry in self._entries().items() if entry.tags)

    def names(self) -> list[str]:
        """The keys of the objects among the values; none if they are not all known."""
        if not self._is_closed():
            return []
        self.assumptions.consulted.update((one, members.any_key(at)) for one, at in self.sources)
        return self._known_keys()

    def expanded(self, published: Sequence[str] | None) -> list[str]:
        """The keys of ``element.*``. In a view they are those that it had when it was published.

        A newer key could take over a name or a position that the view uses for something else.
        """
        parents = sorted({f"*{path}" for _, path in self.sources})
        keys = self.names()
        if published is not None:
            pairs = map(members.split_key, published)
            keys = list(dict.fromkeys(key for parent, key in pairs if parent in parents))
        self.assumptions.resolved |= {members.child(parents[0], key): None for key in keys}
        return keys

    def elements(self) -> MemberSchema:
        """Describes the elements of the lists among the values."""
        return self._below((one, members.elements(path)) for one, path in self.sources)

    def member(self, key: str) -> tuple[str, MemberSchema]:
        """The key as the documents spell it, and the description of its values."""
        name = paths.matching(key, self._known_keys()) or key
        if not self.is_member:
            # The members of a field's own objects are fields, and are in no structure.
            return name, MemberSchema(self.assumptions, frozenset(), False)
        found = self._below((one, members.child(path, name)) for one, path in self.sources)
        for _, path in found.sources:
            if name != key:
                self.assumptions.resolved[path] = None
            self._check_published(path)
        # In a JSON pointer, a number also selects an element of a list.
        is_index = key.isdecimal() and members.LIST in (self.tags() or ())
        return name, found.incomplete() if is_index else found

    def refusal(self, key: str) -> str:
        """The error for a key that no object is known to have; "" for any other key."""
        known = self._known_keys()
        if not known or not self._is_closed() or paths.matching(key, known) is not None:
            return ""
        collection, path = min(self.sources)
        missing, *similar = (
            members.shown(members.child(path, one)) for one in (key, *nearest_of(key, known))
        )
        name = TableName.decode(collection).name
        literal = key.replace("'", "''")
        advice = f"to read a member that may be absent, write element ->> '{literal}'"
        return f"{name} has no field {missing}; {advice}{did_you_mean(similar)}"

    def incomplete(self) -> MemberSchema:
        """Describes these values together with unknown ones."""
        return replace(self, is_complete=False)

    def merged(self, other: MemberSchema) -> MemberSchema:
        """Describes the values of both."""
        is_complete = self.is_complete and other.is_complete
        numeric = self.typed_lists_are_numeric and other.typed_lists_are_numeric
        return MemberSchema(self.assumptions, self.sources | other.sources, is_complete, numeric)

    def _check_published(self, path: str) -> None:
        """Keeps an appended document from changing what a name in a view means."""
        alike = {one for one in self.assumptions.published if one.lower() == path.lower()}
        for meant in alike - {path}:
            if not self._is_closed() or members.split_key(meant)[1] in self._known_keys():
                raise AlderError(
                    Reason.UNKNOWN_COLUMN,
                    f"a view or saved query names {members.shown(meant)} in another letter case, "
                    "which has become ambiguous; publish it again with the exact name",
                )

    def _entries(self) -> dict[StringPath, Entry]:
        return {
            (collection, path): entries(structure).get(path) or Entry()
            for collection, path in sorted(self.sources)
            if (structure := self.assumptions.structure(collection, path)) is not None
        }

    def _known_keys(self) -> list[str]:
        closed = (one for one in self._entries().values() if not one.is_open)
        return list(dict.fromkeys(key for one in closed for key in one.ordered_keys()))

    def _is_closed(self) -> bool:
        return self.tags() is not None and not any(one.is_open for one in self._entries().values())

    def _below(self, sources: Iterable[StringPath]) -> MemberSchema:
        return replace(self, sources=frozenset(sources), is_complete=self._is_closed())
