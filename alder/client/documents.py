"""Re-exports :mod:`alder.conversion.documents` for programs written against earlier releases."""

from collections.abc import Iterable, Iterator

from alder.conversion import log_records
from alder.conversion.documents import *  # noqa: F403
from alder.conversion.documents import Document, batches
from alder.dbapi_errors import invalid_argument
from alder.v1.log_pb2 import AppendRequest


def messages(
    topic: str, documents: Iterable[Document], partition: int | None
) -> Iterator[AppendRequest]:
    """Packs documents into the requests of one append. Without a partition, the log chooses one."""
    if partition is not None and not 0 <= partition < 1 << 31:
        raise invalid_argument(f"there is no partition {partition}; they count from 0")
    for batch in batches(documents):
        records = log_records.encode(batch.values, batch.original_sizes, batch.types)
        yield AppendRequest(
            topic=topic, partition=-1 if partition is None else partition, records=records
        )
