-- The system tables, with the columns that tools read. Each statement begins at the left margin.
-- The schema `input` is filled for one query at a time, and queries can't name it.
-- A view must name each input table that it needs, because only those are filled.
-- `info` stands for information_schema, because DuckDB reserves that name.

CREATE SCHEMA input;
CREATE SCHEMA info;
CREATE TABLE input.session (username text, dbname text);
CREATE TABLE input.activity (pid int, username text, started_us int8, query text);
CREATE TABLE input.settings (name text, setting text);
CREATE TABLE input.relations (oid uint32, name text, definition text);
CREATE TABLE input.columns (relation uint32, number int2, name text, type uint32, modifier int);
CREATE TABLE input.types (
  oid uint32, name text, sql_name text, size int2, category text, element uint32, array_oid uint32);

CREATE VIEW pg_namespace AS
  SELECT id::uint32 AS oid, nspname, 10::uint32 AS nspowner, NULL::text[] AS nspacl
  FROM (VALUES (11, 'pg_catalog'), (2200, 'public'), (13000, 'information_schema')) n(id, nspname);
CREATE VIEW pg_database AS
  SELECT 5::uint32 AS oid, dbname AS datname, 10::uint32 AS datdba, 6 AS encoding,
    'c' AS datlocprovider, false AS datistemplate, true AS datallowconn, -1 AS datconnlimit,
    1663::uint32 AS dattablespace, 'C' AS datcollate, 'C' AS datctype, NULL::text AS daticulocale,
    NULL::text[] AS datacl
  FROM input.session;
CREATE VIEW pg_roles AS
  SELECT 10::uint32 AS oid, username AS rolname, false AS rolsuper, true AS rolinherit,
    false AS rolcreaterole, false AS rolcreatedb, true AS rolcanlogin, false AS rolreplication,
    -1 AS rolconnlimit, NULL::timestamp AS rolvaliduntil, false AS rolbypassrls
  FROM input.session;
CREATE VIEW pg_user AS
  SELECT username AS usename, 10::uint32 AS usesysid, false AS usecreatedb, false AS usesuper
  FROM input.session;
CREATE VIEW pg_settings AS
  SELECT name, setting, NULL::text AS unit, NULL::text AS short_desc, 'user' AS context,
    'string' AS vartype
  FROM input.settings;
CREATE VIEW pg_stat_activity AS
  SELECT dbname AS datname, pid, a.username AS usename, '' AS application_name,
    make_timestamptz(started_us) AS query_start, 'active' AS state, query,
    'client backend' AS backend_type
  FROM input.activity a, input.session;
CREATE VIEW pg_tablespace AS
  SELECT 1663::uint32 AS oid, 'pg_default' AS spcname, 10::uint32 AS spcowner,
    NULL::text[] AS spcacl, NULL::text[] AS spcoptions;
CREATE VIEW pg_class AS
  SELECT oid, name AS relname, 2200::uint32 AS relnamespace, 0::uint32 AS reltype,
    0::uint32 AS reloftype, 10::uint32 AS relowner, 0::uint32 AS relam, 0::uint32 AS reltablespace,
    0 AS relpages, -1::float4 AS reltuples, 0::uint32 AS reltoastrelid, false AS relhasindex,
    false AS relisshared, 'p' AS relpersistence, if(definition IS NULL, 'r', 'v') AS relkind,
    0::int2 AS relchecks, false AS relhasrules, false AS relhastriggers, false AS relhassubclass,
    false AS relrowsecurity, false AS relforcerowsecurity, true AS relispopulated,
    'd' AS relreplident, false AS relispartition, NULL::text[] AS relacl,
    NULL::text[] AS reloptions, NULL::text AS relpartbound
  FROM input.relations;
CREATE VIEW pg_attribute AS
  SELECT relation AS attrelid, c.name AS attname, type AS atttypid, -1 AS attstattarget,
    size AS attlen, number AS attnum, (element > 0)::int AS attndims, modifier AS atttypmod,
    'p' AS attstorage, '' AS attcompression, false AS attnotnull, false AS atthasdef,
    '' AS attidentity, '' AS attgenerated, false AS attisdropped, true AS attislocal,
    0 AS attinhcount, 0::uint32 AS attcollation, NULL::text[] AS attacl,
    NULL::text[] AS attoptions, NULL::text[] AS attfdwoptions
  FROM input.columns c JOIN input.types t ON t.oid = c.type;
CREATE VIEW pg_type AS
  SELECT oid, name AS typname, 11::uint32 AS typnamespace, 10::uint32 AS typowner, size AS typlen,
    'b' AS typtype, category AS typcategory, true AS typisdefined, ',' AS typdelim,
    0::uint32 AS typrelid, element AS typelem, array_oid AS typarray,
    if(element > 0, 'array_in', name || 'in') AS typinput, false AS typnotnull,
    0::uint32 AS typbasetype, -1 AS typtypmod, 0 AS typndims, 0::uint32 AS typcollation,
    NULL::text AS typdefault, NULL::text[] AS typacl, stem || 'recv' AS typreceive,
    stem || 'send' AS typsend
  FROM input.types, (SELECT CASE WHEN element > 0 THEN 'array_'
    WHEN regexp_matches(name, '^(date|time|interval|numeric|uuid|json)') THEN name || '_'
    ELSE name END AS stem);
CREATE VIEW pg_tables AS
  SELECT 'public' AS schemaname, name AS tablename, username AS tableowner,
    NULL::text AS tablespace, false AS hasindexes, false AS hasrules, false AS hastriggers,
    false AS rowsecurity
  FROM input.relations, input.session WHERE definition IS NULL;
CREATE VIEW pg_views AS
  SELECT 'public' AS schemaname, name AS viewname, username AS viewowner, definition
  FROM input.relations, input.session WHERE definition IS NOT NULL;
CREATE VIEW pg_stat_user_tables AS
  SELECT oid AS relid, 'public' AS schemaname, name AS relname, NULL::int8 AS n_live_tup
  FROM input.relations WHERE definition IS NULL;
CREATE VIEW pg_get_keywords AS
  SELECT keyword_name AS word, upper(keyword_category[1]) AS catcode FROM duckdb_keywords();

CREATE VIEW info.schemata AS
  SELECT dbname AS catalog_name, nspname AS schema_name, username AS schema_owner
  FROM memory.main.pg_namespace, input.session;
CREATE VIEW info.tables AS
  SELECT dbname AS table_catalog, 'public' AS table_schema, name AS table_name,
    if(definition IS NULL, 'BASE TABLE', 'VIEW') AS table_type, 'NO' AS is_insertable_into
  FROM input.relations, input.session;
CREATE VIEW info.views AS
  SELECT dbname AS table_catalog, 'public' AS table_schema, name AS table_name,
    definition AS view_definition, 'NO' AS is_updatable
  FROM input.relations, input.session WHERE definition IS NOT NULL;
CREATE VIEW info.columns AS
  SELECT dbname AS table_catalog, 'public' AS table_schema, r.name AS table_name,
    c.name AS column_name, number::int AS ordinal_position, NULL::text AS column_default,
    'YES' AS is_nullable, if(element > 0, 'ARRAY', sql_name) AS data_type,
    NULL::int AS character_maximum_length,
    CASE WHEN t.name LIKE 'int_' THEN size * 8 WHEN t.name = 'float4' THEN 24
      WHEN t.name = 'float8' THEN 53 WHEN modifier > 0 THEN (modifier - 4) >> 16
    END AS numeric_precision,
    CASE WHEN t.name LIKE 'int_' THEN 0 WHEN modifier > 0 THEN (modifier - 4) & 65535
    END AS numeric_scale,
    CASE WHEN t.name = 'date' THEN 0 WHEN category IN ('D', 'T') THEN 6 END AS datetime_precision,
    NULL::text AS collation_name, NULL::text AS domain_name, dbname AS udt_catalog,
    'pg_catalog' AS udt_schema, t.name AS udt_name, 'NO' AS is_identity, 'NEVER' AS is_generated,
    'NO' AS is_updatable
  FROM input.columns c JOIN input.relations r ON r.oid = c.relation
    JOIN input.types t ON t.oid = c.type, input.session
  ORDER BY r.name, number;

-- Alder has none of these objects, so the tables stay empty.

CREATE TABLE pg_am (oid uint32, amname text, amhandler text, amtype text);
CREATE TABLE pg_attrdef (oid uint32, adrelid uint32, adnum int2, adbin text);
CREATE TABLE pg_auth_members (roleid uint32, member uint32, grantor uint32, admin_option bool);
CREATE TABLE pg_collation (oid uint32, collname text, collnamespace uint32);
CREATE TABLE pg_constraint (
  oid uint32, conname text, connamespace uint32, contype text, condeferrable bool,
  condeferred bool, convalidated bool, conrelid uint32, contypid uint32, conindid uint32,
  conparentid uint32, confrelid uint32, confupdtype text, confdeltype text, confmatchtype text,
  conkey int2[], confkey int2[], conbin text, connoinherit bool, conislocal bool,
  coninhcount int, conperiod bool);
CREATE TABLE pg_depend (
  classid uint32, objid uint32, objsubid int, refclassid uint32, refobjid uint32, refobjsubid int,
  deptype text);
CREATE TABLE pg_description (objoid uint32, classoid uint32, objsubid int, description text);
CREATE TABLE pg_enum (oid uint32, enumtypid uint32, enumsortorder float4, enumlabel text);
CREATE TABLE pg_extension (oid uint32, extname text, extnamespace uint32, extversion text);
CREATE TABLE pg_foreign_table (ftrelid uint32, ftserver uint32, ftoptions text[]);
CREATE TABLE pg_index (
  indexrelid uint32, indrelid uint32, indnatts int2, indnkeyatts int2, indisunique bool,
  indnullsnotdistinct bool, indisprimary bool, indisexclusion bool, indisclustered bool,
  indisvalid bool, indisreplident bool, indkey int2[], indcollation uint32[], indclass uint32[],
  indoption int2[], indexprs text, indpred text);
CREATE TABLE pg_indexes (schemaname text, tablename text, indexname text, indexdef text);
CREATE TABLE pg_inherits (inhrelid uint32, inhparent uint32, inhseqno int, inhdetachpending bool);
CREATE TABLE pg_matviews (schemaname text, matviewname text, matviewowner text, definition text);
CREATE TABLE pg_opclass (oid uint32, opcname text, opcdefault bool);
CREATE TABLE pg_policy (
  oid uint32, polname text, polrelid uint32, polcmd text, polpermissive bool, polroles uint32[],
  polqual text, polwithcheck text);
CREATE TABLE pg_proc (
  oid uint32, proname text, pronamespace uint32, proowner uint32, prokind text, proretset bool,
  prorettype uint32, proargtypes uint32[], proallargtypes uint32[], proargmodes text[],
  proargnames text[], proargdefaults text);
CREATE TABLE pg_publication (oid uint32, pubname text, puballtables bool);
CREATE TABLE pg_publication_namespace (oid uint32, pnpubid uint32, pnnspid uint32);
CREATE TABLE pg_publication_rel (
  oid uint32, prpubid uint32, prrelid uint32, prqual text, prattrs int2[]);
CREATE TABLE pg_range (rngtypid uint32, rngsubtype uint32, rngmultitypid uint32);
CREATE TABLE pg_rewrite (oid uint32, rulename text, ev_class uint32);
CREATE TABLE pg_sequence (
  seqrelid uint32, seqtypid uint32, seqstart int8, seqincrement int8, seqmax int8, seqmin int8,
  seqcache int8, seqcycle bool);
CREATE TABLE pg_statistic_ext (
  oid uint32, stxrelid uint32, stxname text, stxnamespace uint32, stxstattarget int,
  stxkind text[]);
CREATE TABLE pg_trigger (oid uint32, tgrelid uint32, tgname text, tgisinternal bool);
CREATE TABLE info.table_constraints (
  constraint_catalog text, constraint_schema text, constraint_name text, table_catalog text,
  table_schema text, table_name text, constraint_type text);
CREATE TABLE info.key_column_usage (
  constraint_catalog text, constraint_schema text, constraint_name text, table_catalog text,
  table_schema text, table_name text, column_name text, ordinal_position int);
CREATE TABLE info.referential_constraints (
  constraint_catalog text, constraint_schema text, constraint_name text,
  unique_constraint_schema text, unique_constraint_name text, update_rule text, delete_rule text);
CREATE TABLE info.routines (
  routine_catalog text, routine_schema text, routine_name text, routine_type text, data_type text);

-- Functions that accept arrays of any type.

CREATE MACRO array_upper(items, dimension) AS nullif(len(items), 0)::int;
CREATE MACRO array_lower(items, dimension) AS sign(nullif(len(items), 0))::int;
CREATE MACRO array_remove(items, item) AS list_filter(items, lambda one: one IS DISTINCT FROM item);
-- Tools apply this function only to the columns of indexes.
CREATE MACRO _pg_expandarray(items) AS NULL::STRUCT(x int, n int);
