"""``EXPLAIN UPDATE``, ``DELETE``, ``TRUNCATE`` and ``ERASE``: count rows, and change nothing."""

from dataclasses import dataclass
from typing import ClassVar

from aggregator.commands.erasure.statements import Erase
from aggregator.commands.explain import Explain
from aggregator.commands.model import Answer, Columns, Server
from aggregator.commands.writes.delete import Delete
from aggregator.commands.writes.update import Update
from aggregator.execution.model import Run


@dataclass(frozen=True, slots=True)
class ExplainChange:
    """Runs a statement up to the point where it would write, with all its checks."""

    always_runs: ClassVar[bool] = False
    result: ClassVar[Columns] = Explain.result
    change: Update | Delete | Erase

    async def run(self, run: Run, server: Server) -> Answer:
        """Returns one line with the number of rows."""
        collection = await server.queries.collection(self.change.name)
        run.writes_to = collection.name
        count = await self.change.count(run, server, collection)
        what = "record" if isinstance(self.change, Erase) else "row"
        verb = type(self.change).__name__.lower()
        line = f"would {verb} {count} {what}{'s' * (count != 1)} of {collection.name}"
        return Answer.of_rows(self.result, [(line,)])
