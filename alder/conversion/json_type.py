"""Marks the JSON columns of a result with Arrow's extension type ``arrow.json``."""

from typing import Final

import pyarrow as pa

from alder.conversion.arrow_ipc import SQL_TYPE_KEY

_NAME: Final = "arrow.json"


class _JsonType(pa.ExtensionType):  # type: ignore[misc]
    """A substitute for ``pa.json_()``, which does not exist before pyarrow 19."""

    def __init__(self) -> None:
        super().__init__(pa.string(), _NAME)

    def __hash__(self) -> int:
        """SQLAlchemy uses the types in a cursor's description as dictionary keys."""
        return hash(_NAME)

    def __arrow_ext_serialize__(self) -> bytes:
        return b""

    @classmethod
    def __arrow_ext_deserialize__(cls, storage_type: pa.DataType, serialized: bytes) -> "_JsonType":
        return cls()


JSON: Final[pa.DataType] = getattr(pa, "json_", _JsonType)()


def is_json(data_type: pa.DataType) -> bool:
    """True for Arrow's JSON type."""
    return getattr(data_type, "extension_name", None) == _NAME


def marked(field: pa.Field) -> pa.Field:
    """Sets a field's type to Arrow's JSON type if the SQL type is JSON or a list of JSON."""
    sql_type = (field.metadata or {}).get(SQL_TYPE_KEY, b"").decode()
    return field.with_type(_json_type(field.type, sql_type)) if "JSON" in sql_type else field


def with_schema(batch: pa.RecordBatch, schema: pa.Schema) -> pa.RecordBatch:
    """Casts a batch to a schema, skipping the columns that already have the right type.

    ``batch.cast`` can't be used: it casts all columns, and pyarrow crashes on some casts of a
    nested type to the same type.
    """
    if batch.schema.equals(schema, check_metadata=True):
        return batch
    columns = [
        column if column.type == kind else column.cast(kind)
        for column, kind in zip(batch.columns, schema.types, strict=True)
    ]
    return pa.record_batch(columns, schema=schema) if columns else batch


def _json_type(data_type: pa.DataType, sql_type: str) -> pa.DataType:
    if sql_type == "JSON" and pa.types.is_string(data_type):
        return JSON
    if sql_type.endswith("[]") and pa.types.is_list(data_type):
        return pa.list_(_json_type(data_type.value_type, sql_type.removesuffix("[]")))
    return data_type
