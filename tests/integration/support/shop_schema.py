"""A schema of 20 tables, with generated changes, migrations and queries for it."""

from followed_table import LARGE

_WINTER = ["'2026-03-01 05:59'", "'2026-03-01 08:00'"]
VALUES = {
    "n": ("int", ["0", "1", "-7", "42", "1000000"]),
    "price": ("numeric(9,2)", ["0.1", "0.2", "19.99", "-5"]),
    "ratio": ("numeric", ["0.1", "2", "-0.125", "123456.789"]),
    "took": ("interval", ["'30 min'", "'2 hours'", "'10 hours'", "'1 mon -2 days'", "'-1.5 s'"]),
    "fee": ("money", ["'0.10'", "'1234.56'", "'-3'"]),
    "code": ("char(6)", ["'de'", "'Dutch'", "''", "'en '"]),
    "state": ("state", ["'new'", "'paid'", "'closed'"]),
    "seen": ("timestamptz", ["'2026-03-01 08:00+02'", "'2025-12-31 23:59:59.5Z'"]),
    "wall": ("timestamp", ["'2024-03-30 01:00'", "'2024-03-31 02:30'", "'2024-03-31'", *_WINTER]),
    "ref": ("uuid", [f"'{'0a' * 16}'", "'C4CA4238-A0B9-2382-0DCC-509A6F75849B'"]),
    "raw": ("bytea", ["'abc'", "'\\x616263'", "'\\x00ff'", "''"]),
    "f": ("float8", ["'NaN'", "'-Infinity'", "1.5"]),
    "note": ("text", ["'a'", "'it''s'", "'é'", LARGE]),
}
_COLUMNS = "id int NOT NULL, " + ", ".join(f"{name} {kind}" for name, (kind, _) in VALUES.items())
PLAIN = [f"plain{number}" for number in range(12)]
KEYED = [*PLAIN, "ranged", "hashed", "full_key", "by_index", "sales.orders"]
TABLES = [*KEYED, "parent", "keyless", "keyless_parts"]
SCHEMA = f"""
CREATE TYPE state AS ENUM ('new', 'paid', 'closed'); CREATE SCHEMA sales;
{"".join(f"CREATE TABLE {one} ({_COLUMNS}, PRIMARY KEY (id));" for one in PLAIN)}
CREATE TABLE sales.orders ({_COLUMNS}, PRIMARY KEY (id));
CREATE TABLE ranged ({_COLUMNS}, PRIMARY KEY (id)) PARTITION BY RANGE (id);
CREATE TABLE ranged_low PARTITION OF ranged FOR VALUES FROM (0) TO (20);
CREATE TABLE ranged_high (gone int, LIKE ranged); ALTER TABLE ranged_high DROP gone;
ALTER TABLE ranged ATTACH PARTITION ranged_high FOR VALUES FROM (20) TO (1000);
CREATE TABLE hashed ({_COLUMNS}, PRIMARY KEY (id)) PARTITION BY HASH (id);
CREATE TABLE hashed_0 PARTITION OF hashed FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE hashed_1 PARTITION OF hashed FOR VALUES WITH (MODULUS 2, REMAINDER 1)
  PARTITION BY RANGE (id);
CREATE TABLE hashed_1_all PARTITION OF hashed_1 DEFAULT;
CREATE TABLE full_key ({_COLUMNS}, PRIMARY KEY (id)); ALTER TABLE full_key REPLICA IDENTITY FULL;
CREATE TABLE by_index ({_COLUMNS}, CONSTRAINT by_id UNIQUE (id));
ALTER TABLE by_index REPLICA IDENTITY USING INDEX by_id;
CREATE TABLE parent ({_COLUMNS}, PRIMARY KEY (id));
CREATE TABLE child (own text, PRIMARY KEY (id)) INHERITS (parent);
CREATE TABLE keyless ({_COLUMNS}); ALTER TABLE keyless REPLICA IDENTITY FULL;
CREATE TABLE keyless_parts ({_COLUMNS}) PARTITION BY LIST (n);
CREATE TABLE keyless_all PARTITION OF keyless_parts DEFAULT;
ALTER TABLE keyless_all REPLICA IDENTITY FULL
"""
QUERIES = [
    "SELECT id, n, price, ratio, took, fee::numeric, code::text, state, seen, md5(note) FROM @",
    "SELECT count(*), sum(n), sum(price), sum(ratio), sum(took), sum(fee)::numeric FROM @",
    "SELECT min(state), max(state), min(took), max(fee)::numeric, max(seen) FROM @ WHERE id > <id>",
    "SELECT state, count(*), sum(price * n) FROM @ GROUP BY state ORDER BY state",
    "SELECT state, took, id FROM @ ORDER BY state DESC, took, id LIMIT 5",
    "SELECT id FROM @ WHERE state <op> <state>",
    "SELECT id FROM @ WHERE state BETWEEN <state> AND <state> OR code IN (<code>, <code>)",
    "SELECT id FROM @ WHERE took <op> <took> AND fee <op> <fee>",
    "SELECT id FROM @ WHERE code <op> <code>",
    "SELECT id FROM @ WHERE ratio <op> <ratio> OR price <op> <price>",
    "SELECT id, seen + took, length(code), greatest(state, <state>) FROM @ WHERE n <op> <n>",
    "SELECT id, rank() OVER (ORDER BY state), sum(took) OVER (PARTITION BY code) FROM @",
    "SELECT a.id, b.id FROM @ a JOIN @ b ON a.code = b.code AND a.state < b.state",
    "SELECT id, wall, wall::date, wall AT TIME ZONE 'UTC' AT TIME ZONE 'Asia/Tokyo' FROM @",
    "SELECT id, date_trunc('day', wall), seen::date FROM @ WHERE wall <op> <wall> OR wall > seen",
    "SELECT id, raw, length(raw), md5(raw) FROM @ WHERE raw <op> <raw> OR raw IN (<raw>, <raw>)",
    "SELECT id, ref::text FROM @ WHERE ref <op> <ref> OR ref IN (<ref>)",
    "SELECT id, wall <op> timestamptz <seen> FROM @ WHERE wall <op> timestamptz <wall>",
    "SELECT id FROM @ WHERE wall <op> <seen> OR wall > <wall>::timestamptz - interval '9 days'",
    "SELECT id, (n, state, id) <op> (<n>, <state>, <id>), (code, n) <op> (<code>, <n>) FROM @",
    "SELECT id, <code> = ANY (ARRAY[code]) FROM @ WHERE ref <op> <ref>::uuid",
    "SELECT a.id, b.id FROM @ a JOIN @ b ON a.code = (b.code || ' ')::varchar WHERE a.id < 9",
    "SELECT id, ratio + price, n - ratio, 3 * ratio, ratio % 7 FROM @ WHERE ratio + 1 <op> <ratio>",
    "SELECT id FROM @ WHERE f <op> <f>",
    "SELECT id FROM @ WHERE f IN (<f>, <f>)",
    "SELECT count(DISTINCT took), count(DISTINCT code), count(DISTINCT ratio) FROM @",
    "SELECT max(s) FROM (SELECT coalesce(state, <state>) AS s FROM @ UNION SELECT state FROM @) u",
]


def collection_of(table):
    return table.replace(".", "_")


def value(rng, name):
    return "NULL" if rng.random() < 0.15 else rng.choice(VALUES[name][1])


def insert(rng, table, count):
    # Few distinct rows in a table without a key, so that many are equal.
    names = ["n"] if table.startswith("keyless") and rng.random() < 0.5 else list(VALUES)
    ids = range(3 if len(names) == 1 else 40)
    rows = (
        ", ".join([str(rng.choice(ids)), *(value(rng, n) for n in names)]) for _ in range(count)
    )
    target = "child" if table == "parent" and rng.random() < 0.5 else table
    listed = ", ".join(f"({row})" for row in rows)
    return f"INSERT INTO {target} (id, {', '.join(names)}) VALUES {listed} ON CONFLICT DO NOTHING"


def change(rng):
    """A statement, which may break a constraint."""
    table, name, key = rng.choice(TABLES + TABLES[-8:]), rng.choice(list(VALUES)), rng.randrange(40)
    one = f"(tableoid, ctid) IN (SELECT tableoid, ctid FROM {table} WHERE id = {key % 3} LIMIT 1)"
    return rng.choices(
        [
            insert(rng, table, rng.randint(1, 6)),
            f"UPDATE {table} SET {name} = {value(rng, name)} WHERE id % 5 = {key % 5}",
            f"UPDATE {table} SET id = {rng.randrange(60)} WHERE id = {key}",
            f"DELETE FROM {table} WHERE id = {key} OR {one}",
            f"TRUNCATE {table}",
        ],
        [30, 30, 20, 15, 1],
    )[0]


def migration(rng, number):
    """A statement, which may be invalid by now. It keeps the columns of ``VALUES`` usable."""
    table, new, old = rng.choice(TABLES), f"c{number}", f"c{rng.randrange(number + 1)}"
    table = rng.choice([table, "plain0", "ranged", "parent"])
    name = rng.choice([one for one in VALUES if one != "note"])
    kind, texts = VALUES[name]
    part, low = f"ranged_{new}", 1_000 + number
    return rng.choice(
        [
            f"ALTER TABLE {table} ADD {new} {kind}",
            f"ALTER TABLE {table} ADD {new} {kind} DEFAULT {rng.choice(texts)}",
            f"ALTER TABLE {table} ADD {new} int DEFAULT 1; "
            f"UPDATE {table} SET {new} = id WHERE id < 9",
            f"ALTER TABLE {table} ADD {new} int DEFAULT random() * 100",
            f"ALTER TABLE {table} DROP IF EXISTS {old}",
            f"ALTER TABLE {table} DROP note; ALTER TABLE {table} ADD note text DEFAULT 'again'",
            f"ALTER TABLE {table} RENAME n TO {new}; ALTER TABLE {table} ADD n int",
            f"ALTER TABLE {table} ALTER n TYPE int8 USING n % 1000 + 1",
            f"ALTER TABLE {table} ALTER price TYPE numeric({10 + number}, {rng.choice([2, 4])})",
            f"UPDATE {table} SET ratio = id / 3.0 WHERE id < 5",
            f"ALTER TYPE state ADD VALUE '{new}' BEFORE 'closed'",
            f"VACUUM FULL {table}",
            f"CREATE TABLE {part} PARTITION OF ranged FOR VALUES FROM ({low}) TO ({low + 1});"
            f"INSERT INTO ranged (id) VALUES ({low})",
            f"CREATE TABLE {part} (LIKE ranged); INSERT INTO {part} (id) VALUES ({low});"
            f"ALTER TABLE ranged ATTACH PARTITION {part} FOR VALUES FROM ({low}) TO ({low + 1})",
            f"DROP TABLE ranged_{old}",
            "TRUNCATE hashed_0",
            f"CREATE TABLE child_{new} (PRIMARY KEY (id)) INHERITS (parent);"
            f"INSERT INTO child_{new} (id) VALUES (1)",
        ]
    )


def query(rng):
    """A query for PostgreSQL, and the same one for Alder."""
    text = rng.choice(QUERIES)
    choices = {name: texts for name, (_, texts) in VALUES.items()}
    choices |= {"op": ["<", "<=", "=", "<>", ">", ">="], "id": ["0", "20"]}
    for name, options in choices.items():
        while f"<{name}>" in text:
            text = text.replace(f"<{name}>", rng.choice(options), 1)
    table = rng.choice(TABLES)
    return text.replace("@", table), text.replace("@", collection_of(table))
