"""The collections of the samples in `keys/`, whose keys and versions the rules have changed.

Earlier releases import this module too, so it imports nothing of Alder. Rounds 0 and 1 are in the
samples, and the tests append the later ones.
"""

import json
import uuid

KEYS = 120
LARGE = "a large value that the database sends only once"
COLLECTIONS = {
    "uuids": {"key_path": "id"},
    "padded": {"key_path": "id"},
    "objects": {"key_path": "id"},
    "tenants": {"shard_by_path": "tenant"},
    "versions": {
        "key_path": "id",
        "log_partitions": 2,
        "settings": {"version_path": "at", "deleted_path": "gone"},
    },
    "patches": {"key_path": "id", "settings": {"version_path": "at", "merge": True}},
    "changes": {"key_path": "id", "settings": {"envelope": "debezium"}},
    "times": {"time_path": "at"},
    "floats": {},
}


def documents(name, round_number):
    """One document for each key. Those of round 2 are late where a version says so."""
    return [json.dumps(_document(name, n, round_number)) for n in range(KEYS)]


def _document(name, n, round_number):
    row = {"n": n, "round": round_number}
    # A version of round 2 lies between those of rounds 0 and 1.
    version = f"2026-01-{(10, 12, 11, 13)[round_number]}T00:00:00.{n:06}Z"
    change = {"id": n, **row, "text": LARGE if round_number < 2 else "__debezium_unavailable_value"}
    return {
        "uuids": {"id": str(uuid.UUID(int=n * 0x9E3779B97F4A7C15F39CC0605CEDC8)).upper(), **row},
        "padded": {"id": f"{n:06}", **row},
        "objects": {"id": {"z": n, "a": "x"}, **row},
        "tenants": {"tenant": f"{n % 12:03}", **row},
        "versions": {"id": n, "at": version, "gone": round_number == 1 and n % 3 == 0, **row},
        "patches": {"id": n, "at": version, f"only{round_number}": n, **row},
        "changes": {"op": "u", "after": change},
        "times": {"at": f"Jan {1 + n % 28}, 2026 10:11:12", **row},
        "floats": {"x": float("nan") if n == 7 else n / 4, **row},
    }[name]


def partition(name, round_number):
    """Versions come through two partitions, so that their order depends on the tombstones too."""
    return round_number // 2 if name == "versions" else 0
