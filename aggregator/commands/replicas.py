"""``ALTER COLLECTION NAME SET REPLICAS N``: sets the number of replicas per shard."""

import re
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import ClassVar, Final

from aggregator.commands.definitions import wait_for_revision
from aggregator.commands.model import Answer, Columns, Server
from aggregator.commands.parsing import reader_after
from aggregator.execution.model import Run
from alder.common_errors import unsupported
from alder.errors import AlderError, Reason
from alder.sql.tokens import Token
from alder.v1 import cluster_pb2

_FORM: Final = "ALTER COLLECTION NAME SET REPLICAS N"
_COUNT: Final = re.compile(r"[1-9][0-9]{0,8}")


@dataclass(frozen=True, slots=True)
class SetReplicas:
    """Sets the replica count. The controller then adds or drops replicas in the background."""

    always_runs: ClassVar[bool] = True
    result: ClassVar[Columns] = [("name", "VARCHAR"), ("replicas", "INTEGER")]
    name: str
    replicas: int

    async def run(self, run: Run, server: Server) -> Answer:
        """Returns one row with the collection's name and its new replica count."""
        if server.cluster is None:
            raise unsupported(
                "a standalone server has only one replica of each shard; start a cluster for "
                "more replicas"
            )
        collection = await server.queries.collection(self.name)
        name, known = collection.name, server.follower.snapshot.collections.values()
        members = {one.log_topic for one in known if collection.group == one.group != 0}
        request = cluster_pb2.SetReplicasRequest(collection=name, replicas=self.replicas)
        response = await server.cluster.set_replicas(request, timeout_s=server.queries.left_s(run))
        await wait_for_revision(server, run, response.revision)
        answer = Answer.of_rows(self.result, [(name, self.replicas)])
        warning = f"this applies to all {len(members)} collections of the colocation group"
        return replace(answer, warnings=[warning]) if len(members) > 1 else answer


def parse(sql: str, first: Sequence[Token]) -> SetReplicas | None:
    """Parses ALTER COLLECTION; returns None for other statements."""
    if [token.word for token in first[:2]] != ["ALTER", "COLLECTION"]:
        return None
    reader = reader_after(sql, "ALTER COLLECTION", _FORM)
    name = reader.name()
    reader.expect_all("SET", "REPLICAS")
    reader.accept("=")
    count = reader.take().text
    if not _COUNT.fullmatch(count):
        raise AlderError(
            Reason.SYNTAX, f"invalid replica count; write {_FORM}, where N is a positive integer"
        )
    reader.end()
    return SetReplicas(name, int(count))
