"""Reads the definitions of tables from PostgreSQL's catalog."""

import re
from collections.abc import Container, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final, NamedTuple

import psycopg

from alder.catalog.postgres_url import TableUrl
from alder.common_errors import invalid, unsupported
from alder.errors import AlderError
from alder.v1 import catalog_pb2
from tailer.sources.postgres.connections import Connection, all_rows, first_row, message_of
from tailer.sources.postgres.decimals import first_scale
from tailer.sources.postgres.migrations import Definition
from tailer.sources.postgres.state import State
from tailer.sources.postgres.tables import Column, Part, Table, written_by

_SCHEMAS_VERSION: Final = 150_000
_RELATIONS: Final = """
WITH RECURSIVE family(oid, attached, is_born) AS (
  SELECT to_regclass(%(table)s)::oid, '', true
  UNION ALL
  -- ATTACH PARTITION updates all user columns, but not the system columns.
  SELECT inhrelid, concat(attached, '/', i.xmin), is_born AND EXISTS (
    SELECT FROM pg_attribute a JOIN pg_attribute s ON s.attrelid = a.attrelid AND s.attnum = -1
    WHERE a.attrelid = inhrelid AND a.attnum > 0 AND a.xmin = s.xmin AND a.cmin = s.cmin
  )
  FROM family f JOIN pg_inherits i ON inhparent = f.oid
)
SELECT DISTINCT ON (attached <> '', c.oid)
  c.oid, format('%%I.%%I', n.nspname, c.relname), c.relkind, c.relpersistence, c.relfilenode,
  c.relreplident, attached, is_born AND c.relispartition AND c.relfilenode = c.oid,
  pg_has_role(c.relowner, 'USAGE'),
  (i.indkey::int2[])[0:i.indnkeyatts - 1],
  (
    SELECT oid FROM pg_constraint WHERE conrelid = c.oid AND conindid = indexrelid AND contype = 'p'
  ),
  (
    SELECT json_agg(json_build_array(
      attnum, attname, attisdropped, attgenerated <> '', xmin::text,
      CASE WHEN atthasmissing THEN array_to_string(attmissingval, '') END
    ) ORDER BY attnum) FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0
  ),
  (
    SELECT json_build_array(concat(p.oid, '/', p.xmin), p.puballtables, {schemas}, (
      SELECT json_agg(json_build_array(
        r.oid::text, prrelid = c.oid, to_jsonb(r) ->> 'prqual', to_jsonb(r) ->> 'prattrs'
      ) ORDER BY prrelid = c.oid, r.oid)
      FROM pg_publication_rel r WHERE prpubid = p.oid AND prrelid = ANY (lineage)
    ))
    FROM pg_publication p, LATERAL (
      SELECT c.oid || ARRAY(SELECT relid::oid FROM pg_partition_ancestors(c.oid)) AS lineage
    ) l
    WHERE pubname = %(publication)s AND pubinsert AND pubtruncate
      AND (%(only_inserts)s OR pubupdate AND pubdelete) AND NOT (pubviaroot AND c.relispartition)
      AND coalesce(to_jsonb(p) ->> 'pubgencols', 'n') = 'n'
  )
FROM family f JOIN pg_class c ON c.oid = f.oid JOIN pg_namespace n ON n.oid = c.relnamespace
LEFT JOIN pg_index i ON i.indrelid = c.oid AND i.indimmediate AND i.indisvalid
  AND CASE c.relreplident WHEN 'i' THEN i.indisreplident WHEN 'n' THEN false ELSE i.indisprimary END
WHERE attached = '' OR c.relpersistence <> 't'
ORDER BY attached <> '', c.oid, attached
"""
_BY_SCHEMA: Final = """(
  SELECT concat(s.oid, '/', x.relnamespace, '/', d.xmin) FROM pg_publication_namespace s
  JOIN pg_class x ON x.relnamespace = pnnspid AND x.oid = ANY (lineage)
  JOIN pg_depend d ON d.classid = 'pg_class'::regclass AND d.objid = x.oid
    AND d.refclassid = 'pg_namespace'::regclass
  WHERE pnpubid = p.oid ORDER BY x.oid LIMIT 1
)"""
_COLUMNS: Final = """
SELECT a.attnum, a.attname, a.atttypid, a.atttypmod, v.name,
  CASE v.name WHEN 'money' THEN scale(0::money::numeric) ELSE v.modifier END, v.is_array,
  ARRAY(SELECT enumlabel::text FROM pg_enum WHERE enumtypid = v.id ORDER BY enumsortorder),
  ARRAY(SELECT concat(oid, '/', xmin) FROM pg_enum WHERE enumtypid = v.id ORDER BY oid)
FROM pg_attribute a, LATERAL (
  WITH RECURSIVE inside(id, modifier, is_array, depth) AS (
    SELECT a.atttypid, a.atttypmod, false, 0
    UNION ALL
    SELECT CASE t.typtype WHEN 'd' THEN t.typbasetype ELSE t.typelem END,
      greatest(modifier, t.typtypmod), is_array OR t.typtype <> 'd', depth + 1
    FROM inside JOIN pg_type t ON t.oid = id
    WHERE t.typtype = 'd'
      OR t.typoutput = 'array_out'::regproc AND t.typdelim = ',' AND NOT is_array
  )
  SELECT concat(nullif(t.typnamespace::regnamespace::text, 'pg_catalog') || '.', t.typname) AS name,
    id, modifier, is_array
  FROM inside JOIN pg_type t ON t.oid = id ORDER BY depth DESC LIMIT 1
) v
WHERE a.attrelid = %s AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = ''
ORDER BY a.attnum
"""
_VERSIONS: Final = """
SELECT o, concat_ws(' ',
  (SELECT concat(c.xmin, '/', n.xmin) FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE c.oid = o),
  (SELECT string_agg(xmin::text, ',') FROM pg_attribute WHERE attrelid = o AND attnum > 0),
  (SELECT concat(count(*), '/', sum(xmin::text::int8)) FROM pg_inherits WHERE inhparent = o),
  (SELECT string_agg(xmin::text, ',') FROM pg_index WHERE indrelid = o),
  (SELECT string_agg(oid::text, ',') FROM pg_publication_rel WHERE prrelid = o)
) FROM unnest(%s::oid[]) o
UNION ALL
SELECT 0, concat_ws(' ',
  (SELECT concat(count(*), '/', sum(xmin::text::int8)) FROM pg_enum),
  (SELECT string_agg(xmin::text, ',') FROM pg_publication),
  (SELECT string_agg(oid::text, ',') FROM {schemas})
)
"""
_SELECTED: Final = """
WITH schemas AS (
  SELECT oid FROM pg_namespace WHERE oid = ANY (%(schemas)s::oid[])
    OR %(is_all)s AND nspname !~ '^pg_' AND nspname <> 'information_schema'
)
SELECT c.oid, format('%%I.%%I', nspname, relname), nspname, relname
FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
WHERE c.oid = ANY (%(tables)s::oid[])
  OR n.oid IN (TABLE schemas) AND relkind IN ('r', 'p') AND NOT EXISTS (
    SELECT FROM pg_inherits JOIN pg_class p ON p.oid = inhparent
    WHERE inhrelid = c.oid AND p.relnamespace IN (TABLE schemas)
  ) AND NOT EXISTS (
    SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = c.oid AND deptype = 'e'
  )
ORDER BY 2
"""
_RENAMED: Final = """
SELECT format('%%I.%%I', nspname, relname)
FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
WHERE c.oid = %s AND relkind IN ('r', 'p')
"""
_COLUMN_NAMED: Final = """
SELECT attrelid, attname FROM parse_ident(%s) path, pg_attribute
WHERE attname = path[cardinality(path)] AND attnum > 0 AND cardinality(path) > 1
  AND attrelid = to_regclass((
    SELECT string_agg(quote_ident(one), '.') FROM unnest(path[:cardinality(path) - 1]) one
  ))
"""


class _Attribute(NamedTuple):
    number: int
    name: str
    is_dropped: bool
    is_generated: bool
    written_by: str
    default: str | None


class _Relation(NamedTuple):
    oid: int
    name: str
    kind: str
    persistence: str
    file: int
    identity: str
    attached: str
    is_born: bool
    is_owned: bool
    key: list[int] | None
    key_id: int | None
    attributes: list[Any] | None
    publication: list[Any] | None

    @property
    def columns(self) -> list[_Attribute]:
        return [_Attribute(*one) for one in self.attributes or ()]


class Definitions:
    """The catalog of one database. ``publication`` is the one that has to cover its tables."""

    def __init__(self, connection: Connection, publication: str) -> None:
        self._connection = connection
        self._publication = publication
        self._version = connection.info.server_version

    async def versions(self, oids: Sequence[int]) -> dict[int, str]:
        """Texts that change with each relation's definition. That of 0 concerns them all."""
        has_schemas = self._version >= _SCHEMAS_VERSION
        query = _VERSIONS.format(schemas=f"pg_publication{'_namespace' * has_schemas}")
        return dict(await all_rows(self._connection, query, [oids]))

    async def new_name(self, url: TableUrl, state: State) -> str:
        """The name of a followed table that was renamed, unless another has its old name; or ""."""
        if state.table is None:
            return ""
        with suppress(psycopg.ProgrammingError):  # Reading the definition reports it.
            (oid,) = await first_row(self._connection, "SELECT to_regclass(%s)::oid", url.table)
            if oid is None and await self._is_same_server(state):
                (name,) = await first_row(self._connection, _RENAMED, state.table.oid) or ("",)
                return str(name)
        return ""

    async def _is_same_server(self, state: State) -> bool:
        """On another server, the oid of the state's table may belong to any other table."""
        if not state.server:
            return True  # Only the end of a snapshot records it.
        query = "SELECT system_identifier FROM pg_control_system()"
        (system,) = await first_row(self._connection, query)
        return state.server.startswith(f"{system % (1 << 64)}/")

    async def read(self, url: TableUrl, before: Table | None = None) -> Definition:
        """Raises AlderError if the table can't be followed, or if publishing it would do harm."""
        schemas = _BY_SCHEMA if self._version >= _SCHEMAS_VERSION else "NULL"
        given = {"table": url.table, "publication": self._publication}
        try:
            found = await all_rows(
                self._connection,
                _RELATIONS.format(schemas=schemas),
                given | {"only_inserts": url.only_inserts},
            )
        except (psycopg.ProgrammingError, psycopg.NotSupportedError) as error:
            raise invalid(f"{url.table} can't be read: {message_of(error)}") from error
        if not found:
            raise invalid(
                f"the database {url.connection['dbname']} has no table {url.table}; write its "
                "name as in SQL, with its schema"
            )
        relations = [_Relation(*one) for one in found]
        root = relations[0]
        columns = [
            first_scale(replace(Column(*one), labels=tuple(labels), label_ids=tuple(ids)))
            for *one, labels, ids in await all_rows(self._connection, _COLUMNS, [root.oid])
        ]
        # A column stays out if it is renamed.
        hidden = before.excluded if before and before.oid == root.oid else ()
        excluded = [
            one.number for one in columns if one.name in url.excluded or one.number in hidden
        ]
        sent = tuple(one.name for one in columns)
        parts = [self._part(one, sent, url) for one in relations if one.kind != "p"]
        columns = [
            one
            for one in columns
            if one.number not in excluded and all(one.name in (p.own_sent or sent) for p in parts)
        ]
        _check_columns(root.name, {one.name for one in columns}, parts)
        if not url.publication and (other := next((r for r in relations if not r.is_owned), None)):
            raise invalid(
                f"the user may not publish {other.name}; let its owner run CREATE PUBLICATION "
                f"alder FOR TABLE {root.name}, and add publication=alder to the URL"
            )
        table = Table(
            root.oid,
            root.name,
            tuple(columns),
            tuple(parts),
            sent,
            tuple(excluded),
            tuple(one.oid for one in relations if one.kind == "p"),
            url.only_inserts,
        )
        defaults = {
            one.oid: {c.name: c.default for c in one.columns if c.default is not None}
            for one in relations
        }
        # Publishing the root covers future partitions, which is safe only if they inherit a key.
        is_safe = root.kind == "p" and (root.key_id is not None or url.only_inserts)
        return Definition(table, defaults, {one.oid: one.name for one in [root] * is_safe + parts})

    async def selected(
        self, url: TableUrl, selection: catalog_pb2.TableSelection
    ) -> list[catalog_pb2.MirroredTable]:
        """Lists tables. Raises AlderError(INVALID_ARGUMENT) if the selection has a wrong name."""
        given = {
            "schemas": [await self._oid("to_regnamespace", "schema", n) for n in selection.schemas],
            "tables": [await self._oid("to_regclass", "table", n) for n in selection.tables],
            "is_all": not (selection.schemas or selection.tables),
        }
        found = {
            oid: catalog_pb2.MirroredTable(name=name, path=path)
            for oid, name, *path in await all_rows(self._connection, _SELECTED, given)
        }
        for collection, data in selection.states.items():
            state = State.decode(data)
            table = found.get(state.table.oid) if state.table else None
            if table is not None and await self._is_same_server(state):
                table.collection = collection
        for text in selection.excluded:
            oid, column = await first_row(self._connection, _COLUMN_NAMED, text) or (0, "")
            if oid not in found:
                raise invalid(f"{text} is no column of a selected table; write TABLE.COLUMN")
            found[oid].excluded.append(column)
        for one in found.values():
            own = TableUrl(url.connection, one.name, url.publication, excluded=(*one.excluded,))
            try:
                if not (await self.read(own)).is_published and url.publication:
                    raise not_published(url.publication, one.name)
            except AlderError as error:
                one.problem = error.message
        return list(found.values())

    async def _oid(self, function: str, what: str, name: str) -> int:
        (oid,) = await first_row(self._connection, f"SELECT {function}(%s)::oid", name)
        if oid is None:
            raise invalid(f"the database has no {what} {name}; write its name as in SQL")
        return int(oid)

    def _part(self, relation: _Relation, table_sent: tuple[str, ...], url: TableUrl) -> Part:
        name, columns = relation.name, relation.columns
        if (relation.kind, relation.persistence) != ("r", "p"):
            raise unsupported(f"{name} is not an ordinary, logged table, so it can't be replicated")
        plain = [one for one in columns if not (one.is_dropped or one.is_generated)]
        key = (
            ()
            if url.only_inserts
            else tuple(c.name for c in plain if c.number in (relation.key or ()))
        )
        if not url.only_inserts:
            self._check_identity(relation, key)
        published, listed, inherits, numbers = _coverage(relation.publication)
        if numbers and not numbers <= {one.number for one in plain}:
            published = ""
        sent = tuple(one.name for one in plain if not numbers or one.number in numbers)
        gone = sum(one.is_dropped for one in columns), [c.number for c in columns if c.is_generated]
        return Part(
            relation.oid,
            name,
            relation.file,
            key,
            published,
            listed,
            () if sent == table_sent else sent,
            written_by(one.written_by for one in plain),
            f"{relation.attached} {None if url.only_inserts else relation.key_id} {gone}",
            relation.is_born and inherits,
        )

    def _check_identity(self, relation: _Relation, key: tuple[str, ...]) -> None:
        """PostgreSQL refuses to update and delete the rows of such a table once it is published."""
        name, is_full = relation.name, relation.identity == "f"
        if len(key) != len(relation.key or ()) or not (key or is_full):
            raise invalid(
                f"{name} has no key that replication can use; give it a primary key that is not "
                f"deferrable or generated, run ALTER TABLE {name} REPLICA IDENTITY FULL, or follow "
                "it alone with changes=inserts"
            )
        has_generated = any(one.is_generated and not one.is_dropped for one in relation.columns)
        if is_full and has_generated and self._version >= 180_000:
            raise invalid(
                f"{name} has REPLICA IDENTITY FULL and a generated column, so PostgreSQL would "
                f"refuse its updates and deletions if it were published; run ALTER TABLE {name} "
                "REPLICA IDENTITY DEFAULT, which is enough if it has a primary key"
            )


def not_published(publication: str, table: str) -> AlderError:
    """The error for a table that the user's publication does not cover."""
    return invalid(
        f"the publication {publication} must exist, and publish all changes and rows of {table}, "
        "without generated columns and publish_via_partition_root"
    )


def _coverage(publication: list[Any] | None) -> tuple[str, bool, bool, set[int]]:
    """How a relation is published.

    Returns an identity, whether the relation is listed, whether it would be covered without that,
    and the numbers in its column list.
    """
    if publication is None:
        return "", False, False, set()
    identity, is_all, schema, entries = publication
    entries = entries or []
    own = [one for one in entries if one[1]]
    if not (is_all or schema or entries) or any(one[2] for one in entries):
        return "", False, False, set()
    numbers = set(map(int, re.findall(r"\d+", own[0][3] or ""))) if own else set()
    how = entries[0][0] if entries else schema or ""
    return f"{identity}/{how}", bool(own), bool(is_all or schema or own != entries), numbers


def _check_columns(table: str, stored: Container[str], parts: Sequence[Part]) -> None:
    if not stored:
        raise unsupported(f"{table} is not an ordinary table with columns")
    for part in parts:
        if missing := [name for name in part.key if name not in stored]:
            raise invalid(f"the collection would lack {missing[0]}, a key column of {part.name}")
