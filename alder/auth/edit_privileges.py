"""The privileges that the edits of a transaction need: those of the single requests."""

from alder.auth.model import Identity, Right
from alder.common_errors import invalid
from alder.v1 import access_pb2, catalog_pb2


def edited_name(edit: catalog_pb2.CatalogEdit) -> str:
    """The collection or view that an edit changes. Raises AlderError(INVALID_ARGUMENT)."""
    kind = edit.WhichOneof("change")
    if kind is None:
        raise invalid("an edit of the catalog is empty; set one of its changes")
    return edit.add_columns.collection if kind == "add_columns" else getattr(edit, kind).name


def authorize_edit(caller: Identity, edit: catalog_pb2.CatalogEdit) -> catalog_pb2.CatalogEdit:
    """Returns the edit with the caller as its publisher. Raises AlderError(FORBIDDEN).

    The controller adds the checks that depend on the catalog: ``append`` on the new name of a
    collection, and ``define`` on the views that a drop cascades to.
    """
    name = edited_name(edit)
    caller.require(Right.DEFINE, name)
    if edit.HasField("rename"):
        caller.require(Right.DEFINE, edit.rename.new_name)
        # Otherwise the caller could move the rows to a name that it may query.
        if name.partition("#")[0] != edit.rename.new_name:
            caller.require(Right.QUERY, name)
    if caller.node or not edit.HasField("define"):
        return edit
    for read in edit.define.definition.reads:
        caller.require(Right.QUERY, read.partition("@")[0])  # Without a pinned version.
    published = catalog_pb2.CatalogEdit()
    published.CopyFrom(edit)
    publisher = access_pb2.Publisher(user=caller.user, claimed_roles=caller.claimed_roles)
    published.define.definition.publisher.CopyFrom(publisher)
    return published
