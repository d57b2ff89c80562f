"""A whole server in this process, quick to start, that listens for gRPC, PostgreSQL and HTTP.

Its event loop has a thread of its own, so tests can use blocking clients.
"""

import asyncio
import os
from collections.abc import Coroutine, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from contextlib import AsyncExitStack, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from unittest.mock import patch

import uvloop
from waiting import WAIT_S_MAX

from alder.auth.node_secret import node_secrets
from alder.client import Connection, connect
from alder.config import TlsSettings
from alder_server.commands.certs import write_certificates
from alder_server.nodes import gateways
from alder_server.serve.standalone import Standalone, StandaloneSettings, standalone
from leaf.service import Leaf


@dataclass
class ListeningServer:
    """With auth, ``token`` is that of the user ``admin``, and ``secret`` that of nodes."""

    target: str
    pg_port: int
    http_port: int
    certs: Path
    tls_files: dict[str, str]
    loop: asyncio.AbstractEventLoop
    secret: str = ""
    token: str = ""

    def connect(self, **credentials) -> Connection:
        """As ``admin``, unless arguments of ``alder.connect`` say otherwise."""
        return connect(self.target, **{"token": self.token, **self.tls_files, **credentials})

    def environment(self) -> dict[str, str]:
        """For commands of `alder` that ask this server as ``admin``."""
        values = {"server": self.target, "token": self.token, **self.tls_files}
        return os.environ | {f"ALDER_{name.upper()}": value for name, value in values.items()}

    def run(self, work: Coroutine):
        """The result of a coroutine on the server's loop."""
        return asyncio.run_coroutine_threadsafe(work, self.loop).result(WAIT_S_MAX)


@contextmanager
def listening(
    root: Path,
    *,
    auth: bool = False,
    tls: bool = False,
    mutual: bool = False,
    postgres: bool = True,
    http: bool = True,
    leaves: int = 1,
    settings: StandaloneSettings | None = None,
) -> Iterator[ListeningServer]:
    """On free ports of loopback. With the same ``root`` it has the same data and certificates."""
    settings, certs, files = settings or StandaloneSettings(), root / "certs", {}
    if auth:
        settings = replace(settings, auth=replace(settings.auth, mode="required"))
    if tls or mutual:
        if not certs.exists():
            write_certificates(certs)
        files["tls_ca"] = f"{certs}/ca.pem"
        own = TlsSettings(f"{certs}/node.pem", f"{certs}/node.key", files["tls_ca"], mutual)
        settings = replace(settings, tls=own)
    if mutual:
        files |= {"tls_cert": f"{certs}/admin.pem", "tls_key": f"{certs}/admin.key"}
    with (
        gateways.listening("127.0.0.1:0", *(0 if on else "off" for on in (postgres, http))) as at,
        _running(Standalone(root / "data", "127.0.0.1:0", leaves, settings, 0, at)) as (line, loop),
    ):
        ports = [one.getsockname()[1] if one else 0 for one in (at.postgres, at.http)]
        server = ListeningServer(line.split()[3], *ports, certs, files, loop)
        if auth:
            server.secret = node_secrets(settings.auth, root / "data")[0]
            with server.connect(token=server.secret) as connection:
                server.token = connection.access.create_token("admin", roles=["admin"]).secret
        yield server


@contextmanager
def _running(server: Standalone) -> Iterator[tuple[str, asyncio.AbstractEventLoop]]:
    """Engines are not warmed up and a thread seals, since that is most of a start."""
    ready, stop = Future(), Future()

    async def run() -> None:
        async with AsyncExitStack() as stack:
            leaf = partial(Leaf, seal_executor=stack.enter_context(ThreadPoolExecutor(1)))
            with (
                patch("alder_server.nodes.leaf.Leaf", leaf),
                patch("leaf.service.warm_up", id),
            ):
                line = await standalone(server, stack)
            ready.set_result((line, asyncio.get_running_loop()))
            await asyncio.wrap_future(stop)

    with ThreadPoolExecutor(1) as thread:
        ended = thread.submit(uvloop.run, run())
        try:
            wait([ready, ended], return_when=FIRST_COMPLETED)
            if ready.done():
                yield ready.result()
        finally:
            stop.set_result(None)
            ended.result(WAIT_S_MAX)
