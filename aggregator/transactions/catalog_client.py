"""Turns a command's calls to the catalog into edits, if the command is in a transaction."""

from typing import Any

from aggregator.transactions.transaction import TRANSACTION, Transaction
from alder.catalog.model import Snapshot, check_collection_name
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2
from alder.v1.catalog_pb2 import CatalogEdit
from alder_common.interfaces.tiers import CatalogClient


class TransactionalCatalog:
    """Stands in for a :class:`CatalogClient`. An edit's response has no revision to wait for."""

    def __init__(self, catalog: CatalogClient) -> None:
        self._catalog = catalog

    def __getattr__(self, name: str) -> Any:
        return getattr(self._catalog, name)

    async def define(
        self, request: catalog_pb2.DefineRequest, timeout_s: float | None = None
    ) -> catalog_pb2.DefineResponse:
        """Creates a view or saved query, or adds a version."""
        if (transaction := TRANSACTION.get()) is None:
            return await self._catalog.define(request, timeout_s=timeout_s)
        await transaction.edit(CatalogEdit(define=request), timeout_s)
        definition = seen_by(transaction).definitions.get(request.name)
        return catalog_pb2.DefineResponse(version=definition.newest.number if definition else 1)

    async def undefine(
        self, request: catalog_pb2.UndefineRequest, timeout_s: float | None = None
    ) -> catalog_pb2.UndefineResponse:
        """Drops a view or saved query."""
        if (transaction := TRANSACTION.get()) is None:
            return await self._catalog.undefine(request, timeout_s=timeout_s)
        await transaction.edit(CatalogEdit(undefine=request), timeout_s)
        return catalog_pb2.UndefineResponse()

    async def accelerate(
        self, request: catalog_pb2.AccelerateRequest, timeout_s: float | None = None
    ) -> catalog_pb2.AccelerateResponse:
        """Turns the acceleration of a view on or off."""
        if (transaction := TRANSACTION.get()) is None:
            return await self._catalog.accelerate(request, timeout_s=timeout_s)
        await transaction.edit(CatalogEdit(accelerate=request), timeout_s)
        return catalog_pb2.AccelerateResponse()

    async def add_columns(
        self, request: catalog_pb2.AddColumnsRequest, timeout_s: float | None = None
    ) -> catalog_pb2.AddColumnsResponse:
        """Declares columns."""
        if (transaction := TRANSACTION.get()) is None:
            return await self._catalog.add_columns(request, timeout_s=timeout_s)
        edit = CatalogEdit(collection_id=request.collection_id, add_columns=request)
        if table := transaction.catalog.temporary.get(request.collection):
            edit.add_columns.collection = table.hidden_name
        await transaction.edit(edit, timeout_s)
        return catalog_pb2.AddColumnsResponse()

    async def drop_collection(
        self, request: catalog_pb2.DropCollectionRequest, timeout_s: float | None = None
    ) -> catalog_pb2.DropCollectionResponse:
        """Drops a table."""
        if (transaction := TRANSACTION.get()) is None:
            return await self._catalog.drop_collection(request, timeout_s=timeout_s)
        if request.name in transaction.catalog.temporary:
            transaction.name_temporary(request.name, None)
        else:
            key = _id_of(transaction, request.name)
            await transaction.edit(CatalogEdit(collection_id=key, drop=request), timeout_s)
        return catalog_pb2.DropCollectionResponse()


def seen_by(transaction: Transaction) -> Snapshot:
    """The newest catalog as a transaction sees it."""
    return transaction.view(transaction.services.follower.snapshot)


async def rename(transaction: Transaction, name: str, new_name: str, timeout_s: float) -> None:
    """Renames a table or a view, or publishes a private collection."""
    if table := transaction.catalog.temporary.get(name):
        check_free_for_temporary(transaction, new_name)
        transaction.name_temporary(name, None)
        transaction.name_temporary(new_name, table)
        return
    request = catalog_pb2.RenameRequest(name=name, new_name=new_name)
    edit = CatalogEdit(collection_id=_id_of(transaction, name), rename=request)
    await transaction.edit(edit, timeout_s)


def check_free_for_temporary(transaction: Transaction, name: str) -> None:
    """A temporary table may hide a table or a view, but not another temporary table."""
    check_collection_name(name)
    if name in transaction.catalog.temporary:
        raise AlderError(Reason.ALREADY_EXISTS, f"the temporary table {name} exists")


def _id_of(transaction: Transaction, name: str) -> int:
    collection = seen_by(transaction).collections.get(name)
    return collection.collection_id if collection else 0
