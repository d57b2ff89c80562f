"""Creates the connectors of PostgreSQL tables."""

from collections.abc import Set

from alder.catalog.postgres_url import TableUrl
from alder.v1 import catalog_pb2
from alder_common.cluster.connectors import slot_name
from tailer.sources.connector import Target
from tailer.sources.driver import SourceDriver
from tailer.sources.postgres.connections import connected
from tailer.sources.postgres.connector import SlotConnector
from tailer.sources.postgres.database import Database
from tailer.sources.postgres.definitions import Definitions


class Driver(SourceDriver):
    """The driver of PostgreSQL tables."""

    def connector(self, targets: Set[Target]) -> SlotConnector:
        first = next(iter(targets))
        slot = slot_name(first.collection, first.source.name)
        return SlotConnector(targets, slot, self.limits, self.settings.decode)

    async def tables(
        self, selection: catalog_pb2.TableSelection
    ) -> list[catalog_pb2.MirroredTable]:
        url = TableUrl.parse_database(selection.url)
        # The second connection shows at once whether the user may replicate.
        async with connected(url) as connection:
            await Database(connection, url, "").check_server()
            async with connected(url, replicates=True):
                return await Definitions(connection, url.publication).selected(url, selection)
