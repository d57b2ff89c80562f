"""Wraps the calls of a service or client in a context manager."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from inspect import iscoroutinefunction
from typing import Any, cast

Around = Callable[[], AbstractContextManager[None]]


def wrapped[T](service: T, around: Around) -> T:
    """Returns a proxy that runs each non-streaming call inside the context manager ``around()``."""
    return cast(T, _Wrapped(service, around))


class _Wrapped:
    def __init__(self, service: object, around: Around) -> None:
        self._service = service
        self._around = around

    def __getattr__(self, name: str) -> Any:
        method = getattr(self._service, name)
        if not iscoroutinefunction(method):
            return method

        async def call(*arguments: Any, **named: Any) -> Any:
            with self._around():
                return await method(*arguments, **named)

        setattr(self, name, call)  # Later calls find it without this function.
        return call
