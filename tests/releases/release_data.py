"""The contents of a release's test data: collections of every kind, documents, and queries.

Each document is a function of its number. When the product stores a new kind of thing, add it here,
so that the next release's data includes it.
"""

import json
from collections.abc import Iterable, Sequence
from datetime import date, datetime, timedelta
from decimal import Decimal

import pyarrow as pa

from alder import CollectionSettings, IndexSetting

MINUTE_US = 60_000_000
DAY_US = 1440 * MINUTE_US
TRANSFORMATION = """
SELECT _doc->>'$.id' AS order_id, i.n AS line, i.item->>'$.sku' AS sku,
       CAST(i.item->'$.qty' AS BIGINT) AS qty
FROM _input, unnest(_doc->'$.items[*]') WITH ORDINALITY AS i(item, n)
"""
INDEXES = (
    "id=hashes", "kind=terms", "n=sorted", "text=text", "place=geo", "secret=none",
    "tags=terms", "numbers=hashes",
)  # fmt: skip

COLLECTIONS = {
    "events": {
        "time_path": "made",
        "shards": 2,
        "log_partitions": 2,
        "settings": CollectionSettings(
            cluster_by_paths=("kind", "n"), indexes=tuple(map(IndexSetting.parse, INDEXES))
        ),
    },
    "users": {
        "key_path": "id",
        "shards": 2,
        "settings": CollectionSettings(version_path="rev", deleted_path="gone"),
    },
    "profiles": {"key_path": "id", "settings": CollectionSettings(merge=True)},
    "accounts": {
        "key_path": "id",
        "settings": CollectionSettings(envelope="debezium", version_path="source.lsn"),
    },
    "recent": {
        "key_path": "id",
        "time_path": "made",
        "settings": CollectionSettings(retain_us=3650 * DAY_US, history_us=MINUTE_US),
    },
    "items": {
        "shard_by_path": "sku",
        "shards": 2,
        "log_partitions": 1,
        "settings": CollectionSettings(transform_sql=TRANSFORMATION),
    },
    "carts": {"shards": 1},
    "audits": {"shards": 1},
}
FILES = "readings"
"""An additional collection, whose source is a file instead of the log."""
PARQUET = "visits"
"""An additional collection from Parquet files, whose rows are stored without text."""
TYPED = "sales"
"""An additional collection, of rows with types that JSON lacks."""

DEFINITIONS = (
    "CREATE VIEW named AS SELECT user.name AS who, kind, n FROM events WHERE user.name IS NOT NULL",
    "CREATE VIEW sums AS SELECT kind, count(*) AS n FROM events GROUP BY kind",
    "CREATE OR REPLACE VIEW sums AS "
    "SELECT kind, count(*) AS n, sum(price) AS total, max(made) AS last FROM events GROUP BY kind",
    "ALTER VIEW sums SET (accelerate = true)",
    "CREATE QUERY busiest(most := 2, kind) AS SELECT who, count(*) AS n FROM named "
    "WHERE kind = $kind GROUP BY who ORDER BY n DESC, who LIMIT $most",
)

FOLLOWED = "followed"
"""A collection whose log has the state of a connector."""
TABLES = """
CREATE TYPE step AS ENUM ('new', 'paid', 'closed');
CREATE TABLE bills (id int PRIMARY KEY, step step, total numeric(9,2), took interval, code char(4));
INSERT INTO bills
SELECT n, (enum_range(NULL::step))[n % 3 + 1], n / 10.0, n * interval '1 hour', 'c'
FROM generate_series(1, 30) n;
CREATE TABLE marks (n int);
ALTER TABLE marks REPLICA IDENTITY FULL;
INSERT INTO marks VALUES (1), (1), (1), (2)
"""
"""A PostgreSQL database that is mirrored."""
MIGRATIONS = (
    "ALTER TABLE bills RENAME took TO open_for",
    "ALTER TABLE bills ADD rate numeric(3,2) DEFAULT 0.19",
    "UPDATE bills SET rate = 0.07 WHERE id < 4; DELETE FROM marks WHERE ctid = '(0,1)'",
)
QUESTIONS = (
    *(
        f"SELECT count(*), md5(string_agg(_id || _doc, ' ' ORDER BY _id)) FROM {name}"
        for name in (*COLLECTIONS, FILES, FOLLOWED, PARQUET, TYPED)
    ),
    "SELECT day, sum(price), min(made), max(sale.code) FROM sales "
    "GROUP BY day ORDER BY day LIMIT 5",
    "DESCRIBE sales",
    "SELECT _doc, _id, _time, _log_time, _source, _partition, _offset FROM events "
    "WHERE n IN (7, 160, 250, 305, 319) ORDER BY n",
    "SELECT kind, count(*), sum(n), sum(price), count(DISTINCT user.name) FROM events "
    "GROUP BY kind ORDER BY kind",
    "SELECT n, user.age FROM events WHERE id = 'e0000a5' OR id = 'e000131'",
    "SELECT count(*), sum(n) FROM events WHERE n BETWEEN 90 AND 310",
    "SELECT count(*), sum(n) FROM events WHERE list_contains(tags, 'red')",
    "SELECT n FROM events WHERE list_contains(numbers, 42) ORDER BY n",
    "SELECT n, round(score(), 6) FROM events WHERE match(text, '\"heavy snow\" -sun') "
    "ORDER BY score() DESC, n LIMIT 5",
    "SELECT count(*), sum(n) FROM events WHERE geo_within_radius(place, 47, 8, 3000000)",
    "SELECT count(*), sum(n) FROM events WHERE secret = 's3'",
    "SELECT n, mixed, items[1].sku FROM events WHERE n BETWEEN 148 AND 153 ORDER BY n",
    """SELECT n, made, "a"."b"."c" FROM events WHERE kind = 'deep'""",
    r'SELECT "odd\.name", count(*) FROM events GROUP BY 1 ORDER BY 1',
    "SELECT count(*), sum(n) FROM events AS OF POSITION 'log/0:40, log/1:60'",
    "SELECT id, name, rev FROM users ORDER BY id LIMIT 9",
    "SELECT id, name, rev FROM users AS OF POSITION 'log/0:120' ORDER BY id LIMIT 3",
    "DIFF (SELECT id, rev FROM users) BETWEEN POSITION 'log/0:120' AND 'log/0:123'",
    "SELECT _doc FROM profiles WHERE id IN (0, 1, 2) ORDER BY id",
    "SELECT id, balance FROM accounts ORDER BY id LIMIT 5",
    "SELECT sku, count(*), sum(qty), max(line) FROM items GROUP BY sku ORDER BY sku",
    "SELECT count(*), sum(n), sum(i.price) FROM carts, unnest(items) AS t(i) WHERE i.sku = 'k7'",
    "SELECT n, items[3].notes[2], md5(_doc) FROM carts WHERE n IN (7, 251, 318) ORDER BY n",
    "SELECT n, params.p7x0, params.p7x1, params.p7x2 FROM audits WHERE params.p7x0 > 0 ORDER BY n",
    "SELECT n FROM audits WHERE search('w150x3 OR v305x1 OR v7x1') ORDER BY n",
    "SELECT kind, n, total, last FROM sums ORDER BY kind",
    "SELECT kind, n FROM sums@1 ORDER BY kind",
    "EXECUTE busiest(kind := 'view')",
    "SELECT step, sum(total), sum(rate), sum(open_for)::VARCHAR FROM bills WHERE code = 'c ' "
    "GROUP BY step ORDER BY step",
    "SELECT n FROM marks ORDER BY n",
)

SALE = pa.schema(
    {
        "n": pa.int64(),
        "day": pa.date32(),
        "made": pa.timestamp("us"),
        "price": pa.decimal128(15, 2),
        "sale": pa.struct([("code", pa.binary())]),
    }
)
KINDS = ("buy", "click", "push", "view")
NAMES = ("ann", "bob", "çelik", "李雷", "o'hara")
SKUS = ("apples", "bread", "corn", "eggs", "salt")
WORDS = ("rain", "snow", "heavy", "sun", "wind", "Été", "hail")


def documents(name: str, numbers: Iterable[int]) -> list[str]:
    """The documents of a collection with these numbers, as JSON."""
    made = {
        "events": event,
        "users": user,
        "profiles": profile,
        "accounts": account,
        "recent": recent,
        "items": order,
        "carts": cart,
        "audits": audit,
        FILES: reading,
    }[name]
    return [json.dumps(made(n), ensure_ascii=False, separators=(",", ":")) for n in numbers]


def event(n: int) -> dict[str, object]:
    return {
        "id": f"e{n:06x}",
        "made": moment(n),
        "kind": KINDS[n * 5 % 7 % 4],
        "n": n,
        "price": n * 37 % 400 / 4,
        "user": {"name": NAMES[n % 5], "age": 20 + n % 50} if n % 9 else None,
        "tags": [("red", "green", "blue")[m % 3] for m in range(n % 4)],
        "numbers": [n, n * 7 % 101],
        "text": " ".join(WORDS[n * m * m % 53 % 7] for m in range(2, 6 + n % 5)),
        "place": [n * 13 % 360 - 180, n * 7 % 160 - 80.5],
        "mixed": (n, str(n), n / 8, {"deep": [n]}, None, n * 10**30)[n % 6],
        "odd.name": n % 3,
        "secret": f"s{n % 8}",
        "items": [{"sku": f"k{m}", "qty": m} for m in range(n % 3)],
    }


def deep_event(n: int) -> str:
    """An event that is nested deeper than the initial limit allows."""
    return json.dumps(
        {"kind": "deep", "n": n, "made": moment(n), "a": {"b": {"c": {"d": {"e": n}}}}}
    )


def user(n: int) -> dict[str, object]:
    """A version of a user. Versions arrive out of order, and some of them are deletions."""
    made = {"id": n * 5 % 47, "rev": n ^ 5, "name": NAMES[n % 5]}
    return made | {"gone": True} if n % 23 == 0 else made


def profile(n: int) -> dict[str, object]:
    return {"id": n % 31, f"f{n % 6}": n, f"f{n % 4}": None, "at": {KINDS[n % 4]: n}}


def account(n: int) -> dict[str, object]:
    row = {"id": n % 29, "balance": n * 11 % 500}
    change = {"op": "d", "before": row} if n % 17 == 0 else {"op": "u", "after": row}
    return change | {"source": {"lsn": n + 1}}


def recent(n: int) -> dict[str, object]:
    """A document. Half are older than the retention; the others do not expire in this century."""
    return {"id": n % 97, "made": moment(n, 2099 if n % 2 else 1990), "n": n}


def order(n: int) -> dict[str, object]:
    return {"id": f"o{n}", "items": [{"sku": SKUS[(n + m) % 5], "qty": m} for m in range(n % 4)]}


def cart(n: int) -> dict[str, object]:
    """A document with so much JSON in a list that its members are stored as columns."""
    items = [
        {
            "sku": f"k{n * m % 211}",
            "qty": (m, None, 10**20)[m % 7 % 3],
            "price": n * m % 40 / 4,
            "gift": m == 3,
            "notes": [f'"{NAMES[note]}"\n' for note in range(m % 3)],
            "size": {"width": m % 4},
        }
        for m in range(n % 5 * 16)
    ]
    return {"n": n, "items": items}


def audit(n: int) -> dict[str, object]:
    """A document with rare fields, which are packed, and with enough text for a word filter."""
    values = (n, f"v{n}x1", [NAMES[n % 5]], n % 2 == 0, n / 4)
    params = {f"p{n % 100}x{m}": value for m, value in enumerate(values)}
    return {"n": n, "params": params, "text": " ".join(f"w{n}x{m % 4}" for m in range(250))}


def reading(n: int) -> dict[str, object]:
    return {"sensor": n % 5, "celsius": n * 3 % 80 / 2}


def sales(numbers: Iterable[int]) -> pa.Table:
    rows = [
        {
            "n": n,
            "day": date(2026, 1, 1 + n % 28),
            "made": datetime(2026, 1, 1) + timedelta(minutes=n * 997),
            "price": Decimal(n * 37 % 400).scaleb(-2),
            "sale": {"code": b"%d\xff" % n},
        }
        for n in numbers
    ]
    return pa.Table.from_pylist(rows, SALE)


def visits(numbers: Sequence[int]) -> pa.Table:
    extra = [{"name": NAMES[n % 5], "shares": [n / 7, None]} if n % 4 else None for n in numbers]
    return sales(numbers).drop_columns("sale").append_column("extra", pa.array(extra))


def moment(n: int, year: int = 2026) -> str:
    return (datetime(year, 1, 1) + timedelta(minutes=n * 997)).isoformat() + "Z"
