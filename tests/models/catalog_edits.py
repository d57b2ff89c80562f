"""Shorthands for the edits of the catalog."""

from alder.v1 import catalog_pb2
from alder.v1.catalog_pb2 import CatalogEdit


def rename(name: str, new_name: str, collection_id: int = 0) -> CatalogEdit:
    request = catalog_pb2.RenameRequest(name=name, new_name=new_name)
    return CatalogEdit(collection_id=collection_id, rename=request)


def swap(first: str, second: str) -> list[CatalogEdit]:
    return [rename(first, "spare"), rename(second, first), rename("spare", second)]


def drop(name: str, collection_id: int = 0, **flags: bool) -> CatalogEdit:
    request = catalog_pb2.DropCollectionRequest(name=name, **flags)
    return CatalogEdit(collection_id=collection_id, drop=request)


def view(name: str, *reads: str, **flags: bool) -> CatalogEdit:
    version = catalog_pb2.DefinitionVersion(sql=f"SELECT {name}", reads=reads)
    kind = catalog_pb2.DEFINITION_KIND_VIEW
    request = catalog_pb2.DefineRequest(name=name, kind=kind, definition=version, **flags)
    return CatalogEdit(define=request)


def add_column(name: str, collection_id: int, column: str, sql_type: str = "") -> CatalogEdit:
    declared = catalog_pb2.DeclaredColumn(name=column, sql_type=sql_type)
    request = catalog_pb2.AddColumnsRequest(
        collection=name, collection_id=collection_id, columns=[declared]
    )
    return CatalogEdit(add_columns=request)
