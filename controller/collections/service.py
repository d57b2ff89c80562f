"""The requests that change collections, sources and views."""

import time

from alder.v1 import common_pb2
from controller.collections import erasures, gone_files
from controller.collections.handlers.ingestion import IngestionHandlers
from controller.collections.handlers.lifecycle import LifecycleHandlers
from controller.collections.handlers.records import RecordHandlers
from controller.collections.handlers.schema import SchemaHandlers


class CollectionRequests(LifecycleHandlers, SchemaHandlers, IngestionHandlers, RecordHandlers):
    """The part of :class:`controller.service.Controller` that knows nothing of nodes and leases."""

    def collection_problems(self) -> list[common_pb2.Problem]:
        """The erasures that don't finish, and the gone files that need a decision."""
        now_us = time.time_ns() // 1_000
        return [*erasures.problems(self.snapshot, now_us), *gone_files.problems(self.snapshot)]
