"""The gRPC service ``Sessions``, which makes the calls of one session from one stream."""

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from typing import Final, cast

from alder.common_errors import invalid
from alder.errors import AlderError
from alder.v1 import query_pb2
from alder.v1.query_pb2 import SessionRequest, SessionResponse
from alder_common.interfaces.tiers import QueryService

SESSIONS: Final = query_pb2.DESCRIPTOR.services_by_name["Sessions"]


class SessionService:
    """``query`` checks the caller's privileges for each call."""

    def __init__(self, query: QueryService) -> None:
        self._query = query

    async def run(
        self, requests: AsyncIterator[SessionRequest], timeout_s: float | None = None
    ) -> AsyncGenerator[SessionResponse]:
        """Answers the requests one after another, until the client ends the stream."""
        async with _closing(self._query.open_session(query_pb2.OpenSessionRequest())) as opening:
            session = (await anext(opening)).session
            async for request in requests:
                try:
                    async with aclosing(self._answer(session, request)) as responses:
                        async for response in responses:
                            yield response
                except AlderError as error:
                    yield SessionResponse(error=error.to_status().SerializeToString())

    async def _answer(
        self, session: str, request: SessionRequest
    ) -> AsyncGenerator[SessionResponse]:
        timeout_s = request.timeout_s if request.HasField("timeout_s") else None
        match request.WhichOneof("call"):
            case "execute":
                request.execute.session = session
                async with _closing(self._query.execute(request.execute, timeout_s)) as responses:
                    async for response in responses:
                        yield SessionResponse(execute=response)
            case "control":
                request.control.session = session
                done = await self._query.control_transaction(request.control, timeout_s)
                yield SessionResponse(control=done)
            case "stage":
                request.stage.session = session
                yield SessionResponse(
                    stage=await self._query.stage_records(request.stage, timeout_s)
                )
            case _:
                raise invalid("the request of the session has no call")


def _closing[T](responses: AsyncIterator[T]) -> aclosing[AsyncGenerator[T]]:
    return aclosing(cast(AsyncGenerator[T], responses))
