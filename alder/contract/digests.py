"""When the running digests of replicas may be compared."""

from alder.catalog.model import Collection


def totals_compare(collection: Collection) -> bool:
    """True if replicas at the same positions must have the same running digest and count of rows.

    These include rows that were removed since. A split or merge has to add them up anew, and can't
    read those rows any more. Digests of the stored rows can always be compared.
    """
    removes_rows = collection.settings.retain_us or collection.settings.history_us
    return not (removes_rows and collection.next_shard)
