"""The gRPC channels over which a node calls other nodes."""

from collections.abc import Callable, Iterable
from functools import partialmethod
from typing import Any, Self, cast

import grpc
import grpc.aio

from alder.protocol import split_path
from alder.rpc.methods import CHANNEL_OPTIONS
from alder.rpc.security import EXPECTED_NAME, PLAIN, ChannelSecurity, Options
from alder.rpc.tls import Pem
from alder_common.rpc.caller import ON_BEHALF_KEY, on_behalf_of


def open_channel(
    address: str, options: Options = CHANNEL_OPTIONS, security: ChannelSecurity = PLAIN
) -> grpc.aio.Channel:
    """Opens a channel that connects lazily, reconnects, and sends the token with each call."""
    if security == PLAIN:
        return grpc.aio.insecure_channel(address, options)
    if security.tls and security.tls.settings.peer_name:
        options = tuple({**dict(options), EXPECTED_NAME: security.tls.settings.peer_name}.items())
    return cast(grpc.aio.Channel, _SecuredChannel(address, options, security))


class _SecuredChannel:
    """A channel that sends the access token and picks up renewed certificates.

    gRPC can't change the certificates of a channel, so a new channel is opened when the certificate
    files change. Running calls stay on the old channel, which gRPC closes once those calls have
    ended.
    """

    def __init__(self, address: str, options: Options, security: ChannelSecurity) -> None:
        self._address = address
        self._options = options
        self._tls = security.tls
        self._metadata = security.metadata or ()
        self._open(self._tls.pem() if self._tls else None)

    def _open(self, pem: Pem | None) -> None:
        self._pem = pem
        self._channel = (
            grpc.aio.secure_channel(self._address, pem.channel_credentials(), self._options)
            if pem
            else grpc.aio.insecure_channel(self._address, self._options)
        )

    def _method(self, kind: str, path: str, **codecs: Any) -> Callable[..., Any]:
        plain_path, _ = split_path(path)

        def call(
            request: Any, timeout: float | None = None, metadata: Iterable[tuple[str, Any]] = ()
        ) -> Any:
            if self._tls and (pem := self._tls.pem()) is not self._pem:
                self._open(pem)
            method = getattr(self._channel, kind)(path, **codecs)
            if user := on_behalf_of(plain_path):
                metadata = (*metadata, (ON_BEHALF_KEY, user))
            return method(request, timeout=timeout, metadata=(*self._metadata, *metadata))

        return call

    unary_unary = partialmethod(_method, "unary_unary")
    unary_stream = partialmethod(_method, "unary_stream")
    stream_unary = partialmethod(_method, "stream_unary")
    stream_stream = partialmethod(_method, "stream_stream")

    def get_state(self) -> grpc.ChannelConnectivity:
        return self._channel.get_state()

    async def close(self) -> None:
        self._tls = None  # Otherwise changed files would reopen the channel.
        await self._channel.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()
