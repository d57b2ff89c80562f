"""Helpers for tests that inspect queries while they are running."""

import asyncio
import itertools
from collections.abc import Callable

from aggregator_model import Cluster
from waiting import WAIT_S_MAX

from aggregator.protection.admission import (
    AdmissionSettings,
)
from aggregator.service import AggregatorSettings
from alder.v1 import query_pb2

ENDLESS = (
    "select count(*) from range(1000000000000000) a, range(1000) b where a.range = b.range + 1"
)
Ask = Callable[..., "asyncio.Task[query_pb2.ExecuteTrailer]"]


def asker(cluster: Cluster) -> Ask:
    """Starts a query in a task, whose result is the trailer."""

    async def ask(sql: str, timeout_s: float) -> query_pb2.ExecuteTrailer:
        request = query_pb2.ExecuteRequest(sql=sql)
        answers = [one async for one in cluster.aggregator.execute(request, timeout_s=timeout_s)]
        return answers[-1].trailer

    return lambda sql, timeout_s=WAIT_S_MAX: asyncio.ensure_future(ask(sql, timeout_s))


def numbered_cluster(admission: AdmissionSettings | None = None) -> Cluster:
    """A cluster of 20 documents whose queries are q0, q1 and so on."""
    settings = AggregatorSettings(catalog_wait_s=0, admission=admission or AdmissionSettings())
    cluster = Cluster({"ev": [{"n": n} for n in range(20)]}, settings=settings)
    numbers = itertools.count()
    cluster.aggregator._new_query_id = lambda: f"q{next(numbers)}"
    return cluster
