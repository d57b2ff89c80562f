"""Imports the service ``Json`` at its first call. It needs the client, which delays a start."""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing
from functools import partial
from importlib import import_module
from typing import Any, Final

from alder.rpc.methods import methods
from alder.v1 import json_pb2
from alder_server.gateways.backend import Backend

JSON: Final = json_pb2.DESCRIPTOR.services_by_name["Json"]


class LazyJsonService:
    """Has the methods of ``service.JsonService``."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._service: object = None
        for method in methods(JSON):
            forward = self._stream if method.server_streaming else self._call
            setattr(self, method.name, partial(forward, method.name))

    async def _call(self, name: str, *args: Any, **named: Any) -> Any:
        return await (await self._method(name))(*args, **named)

    async def _stream(self, name: str, *args: Any, **named: Any) -> AsyncGenerator[Any]:
        async with aclosing((await self._method(name))(*args, **named)) as messages:
            async for message in messages:
                yield message

    async def _method(self, name: str) -> Any:
        if self._service is None:
            module = await asyncio.to_thread(import_module, f"{__package__}.service")
            self._service = self._service or module.JsonService(self._backend)
        return getattr(self._service, name)
