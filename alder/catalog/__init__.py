"""The data types of the catalog: collections, schemas, views and log positions. No I/O."""

from alder.catalog.model import CollectionSettings
from alder.moved_modules import keep_released_names

__all__ = ["CollectionSettings"]

keep_released_names(__name__)
