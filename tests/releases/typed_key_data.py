"""The tables of the sample `keys/typed-1df43e0`, whose keys have declared types.

That release compared keys as text, and had no default deletion flag. It imports this module too.
"""

import json
import uuid

KEYS = 40
TABLES = {
    "integers": "(id bigint PRIMARY KEY) WITH (shards = 3)",
    "uuids": "(id uuid PRIMARY KEY) WITH (shards = 3, version = 'round', partitions = 2)",
    "patches": "(id uuid PRIMARY KEY) WITH (shards = 3, merge = true)",
    "pairs": "(id bigint, tenant uuid) WITH (key = 'id', shard_by = 'tenant', shards = 3)",
    "days": "(id date PRIMARY KEY) WITH (shards = 1)",
    "spread_days": "(id date PRIMARY KEY) WITH (shards = 3)",
    "flags": "(id varchar PRIMARY KEY) WITH (shards = 3)",
}


def key(name, n, spelling):
    """Key number ``n`` in one of three spellings. The first is today's text."""
    text = str(uuid.UUID(int=(n + 1) * 0x9E3779B97F4A7C15F39CC0605CEDC8))
    uuids = text, text.upper(), text.replace("-", "")
    integers = n, f"{n}.0", f"{n}.00"
    day = f"{2000 + n}-03-01"
    if name == "pairs":
        return {"id": integers[spelling], "tenant": uuids[spelling]}
    days = day, f"{day}T00:00:00Z", f"{day} 00:00:00"
    spellings = {"integers": integers, "uuids": uuids, "patches": uuids, "flags": [f"k{n}"] * 3}
    return {"id": spellings.get(name, days)[spelling]}


def documents(name, round_number, spelling, numbers=range(KEYS), **fields):
    row = {"round": round_number, f"only{round_number}": True, **fields}
    return [json.dumps({**key(name, n, spelling), "n": n, **row}) for n in numbers]


def fill(connection):
    """Round 0 has all keys. Round 1 repeats the even ones in another spelling, but for patches."""
    for name, definition in TABLES.items():
        connection.execute(f"CREATE TABLE {name} {definition}")
        tokens = [connection.append(name, documents(name, 0, 1), 0)]
        if name != "patches":
            fields = {"__deleted": "true"} if name == "flags" else {}
            again = documents(name, 1, 2, range(0, KEYS, 2), **fields)
            tokens.append(connection.append(name, again, int(name == "uuids")))
        connection.execute(f"SELECT count(*) FROM {name}", min_positions=tokens).fetchall()
    # A user has removed the newer of two rows, so the older one must stay.
    connection.execute("DELETE FROM integers WHERE n = 0 AND round = 1")
