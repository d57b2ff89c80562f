"""Delta and Iceberg tables that their own libraries write, one generated commit at a time."""

import json
import os
import random
import warnings
from collections import Counter
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from pathlib import Path

import deltalake
import pyarrow as pa
from pyiceberg.catalog.sql import SqlCatalog
from pyiceberg.types import LongType

SCHEMA = pa.schema(
    {
        "id": pa.int64(),
        "part": pa.string(),
        "ratio": pa.float64(),
        "price": pa.decimal128(12, 2),
        "day": pa.date32(),
        "at": pa.timestamp("us", "UTC"),
        "tags": pa.list_(pa.string()),
        "place": pa.struct({"city": pa.string(), "zip": pa.int32()}),
        "page": pa.string(),
    }
)
PARTS = ["a", "b c/%ü", None]
STEPS = ["append"] * 4 + ["delete", "update"] * 2 + ["compact", "add", "rename", "vacuum", "undo"]


def rows_of(table: pa.Table) -> Counter:
    """The rows as a multiset, without the NULLs: a column with no value does not exist in Alder."""

    def plain(value):
        if isinstance(value, str) and value.startswith("{"):
            value = json.loads(value)  # Alder returns a struct as JSON.
        if isinstance(value, dict):
            members = ((name, plain(one)) for name, one in value.items())
            return tuple(sorted(one for one in members if one[1] not in (None, ())))
        if isinstance(value, datetime):
            return value.astimezone(UTC).replace(tzinfo=None) if value.tzinfo else value
        return ("list", *value) if isinstance(value, list) else value

    return Counter(map(plain, table.to_pylist()))


class GeneratedTable:
    """With ``is_keyed``, ids are unique. Otherwise some rows are in the table twice."""

    def __init__(self, seed: int, is_keyed: bool) -> None:
        self.random, self.is_keyed = random.Random(seed), is_keyed
        self.next_id, self.changes = 0, 0

    def new_rows(self, count: int) -> pa.Table:
        pick, schema = self.random.choice, self.schema()
        rows = [
            {
                "id": number,
                "part": pick(PARTS),
                "ratio": pick([0.1, 1.0, -2.5e30, None]),
                "price": pick([Decimal("0.10"), Decimal("-9999999999.99"), None]),
                "day": date(2024, 2, 28) + timedelta(number % 3),
                "at": datetime(2024, 1, 1, tzinfo=UTC) + timedelta(microseconds=number),
                "tags": pick([["x", "y"], ["z"], None]),
                "place": {"city": pick(["Köln", 'a"b']), "zip": number},
                schema.names[8]: pick(["/", "", None]),
            }
            | {name: pick([7, None]) for name in schema.names[9:]}
            for number in range(self.next_id, self.next_id + count)
        ]
        self.next_id += count
        return pa.Table.from_pylist(rows + rows[:2] * (not self.is_keyed), schema)

    def commit(self, step: str = "") -> str:
        """Makes one step, which may be chosen at random, and returns its name."""
        step, first = step or self.random.choice(STEPS), self.random.randrange(self.next_id + 1)
        self.changes += 1
        with warnings.catch_warnings(action="ignore"):
            match step:
                case "append":
                    self.append(self.new_rows(self.random.randrange(3, 40)))
                case "delete" | "update":
                    getattr(self, step)(f"id >= {first} AND id < {first + 9}")
                case "add":
                    self.add(f"added{self.changes}")
                case "rename":
                    self.rename(self.schema().names[8], f"page{self.changes}")
                case _:
                    getattr(self, step)()
        return step


class Delta(GeneratedTable):
    def __init__(self, root: str, seed: int = 0, is_keyed: bool = False, **properties: str) -> None:
        super().__init__(seed, is_keyed)
        self.root, self._oldest = root, 0
        self.url = f"{'file://' * root.startswith('/')}{root}?format=delta"
        self.table = deltalake.DeltaTable.create(
            root, SCHEMA, partition_by=["part"], configuration=properties or None
        )

    def schema(self) -> pa.Schema:
        return pa.schema(self.table.schema().to_arrow())

    def read(self) -> pa.Table:
        return deltalake.DeltaTable(self.root).to_pyarrow_table(engine="datafusion")

    def append(self, rows: pa.Table) -> None:
        deltalake.write_deltalake(self.table, rows, mode="append")

    def delete(self, condition: str) -> None:
        self.table.delete(condition)

    def update(self, condition: str) -> None:
        self.table.update({"ratio": f"{self.changes}.5"}, predicate=condition)

    def compact(self) -> None:
        self.table.optimize.compact()

    def add(self, name: str) -> None:
        self.table.alter.add_columns(deltalake.Field(name, "long"))

    def rename(self, old: str, new: str) -> None:
        """The library can't rename a column, so this replaces the table."""
        rows = self.read().cast(self.schema()).rename_columns({old: new})
        deltalake.write_deltalake(
            self.table, rows, mode="overwrite", schema_mode="overwrite", partition_by=["part"]
        )

    def vacuum(self) -> None:
        self.table.create_checkpoint()
        self.table.vacuum(0, dry_run=False, enforce_retention_duration=False)
        self._oldest = self.table.version()

    def undo(self) -> None:
        if self.table.version() > self._oldest:
            self.table.restore(self.table.version() - 1)


class Iceberg(GeneratedTable):
    def __init__(self, root: str, catalog: Path, seed: int = 0, is_keyed: bool = False) -> None:
        super().__init__(seed, is_keyed)
        location = f"{'file://' * root.startswith('/')}{root}"
        self.root, self.url, properties = root, f"{location}?format=iceberg", {}
        if root.startswith("s3:"):
            # SeaweedFS without users refuses pyarrow's signed uploads.
            properties = {
                "s3.endpoint": os.environ["AWS_ENDPOINT_URL"],
                "s3.region": os.environ["AWS_REGION"],
                "s3.anonymous": "true",
            }
        self.catalog = SqlCatalog("lake", uri=f"sqlite:///{catalog}", **properties)
        self.catalog.create_namespace_if_not_exists("shop")
        self.name = f"shop.{root.rpartition('/')[2]}"
        self.table = self.catalog.create_table(self.name, SCHEMA, location)
        with self.table.update_spec() as spec:
            spec.add_identity("part")

    def schema(self) -> pa.Schema:
        return self.table.schema().as_arrow()

    def read(self) -> pa.Table:
        return self.table.scan().to_arrow()

    def append(self, rows: pa.Table) -> None:
        self.table.append(rows)

    def delete(self, condition: str) -> None:
        self.table.delete(condition)

    def update(self, condition: str) -> None:
        rows = self.table.scan(condition).to_arrow()
        ratios = pa.repeat(self.changes + 0.5, len(rows))
        self.table.overwrite(rows.set_column(2, "ratio", ratios), condition)

    def compact(self) -> None:
        """The library has no compaction, so this writes all rows again, in another order."""
        self.table.overwrite(self.read().sort_by([("id", "descending")]))

    def add(self, name: str) -> None:
        with self.table.update_schema() as update:
            update.add_column(name, LongType())

    def rename(self, old: str, new: str) -> None:
        with self.table.update_schema() as update:
            update.rename_column(old, new)

    def vacuum(self) -> None:
        self.table.maintenance.expire_snapshots().older_than(datetime.now(UTC)).commit()

    def undo(self) -> None:
        current = self.table.current_snapshot()
        if current and self.table.snapshot_by_id(current.parent_snapshot_id):
            self.table.manage_snapshots().rollback_to_snapshot(current.parent_snapshot_id).commit()


def new_table(kind: str, root: object, work: Path, seed: int = 0, is_keyed: bool = False):
    """An empty table of the format ``kind``. ``work`` is a folder for Iceberg's catalog."""
    if kind == "delta":
        return Delta(str(root), seed, is_keyed)
    return Iceberg(str(root), work / "catalog.db", seed, is_keyed)
