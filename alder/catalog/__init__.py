"""The data types of the catalog: collections, schemas, views and log positions. No I/O."""

from alder.catalog.model import CollectionSettings

__all__ = ["CollectionSettings"]
