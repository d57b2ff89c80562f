"""Callers of every role and with every state of token, and servers of every kind that know them."""

import asyncio
import json
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from threading import Thread
from unittest.mock import patch

from deployment import standalone
from joserfc import jwt
from joserfc.jwk import ECKey
from jvm import free_port
from listening_server import listening
from waiting import WAIT_S_MAX

import alder
from alder.auth.node_secret import new_secret_file
from alder.auth.settings import AuthSettings
from alder.auth.tokens import new_token
from alder.client import Connection
from alder.config import NodeConfig, settings_from
from alder_server.nodes.aggregator import aggregator_node
from alder_server.nodes.controller import controller_node
from alder_server.nodes.leaf import leaf_node
from alder_server.nodes.tailer import tailer_node
from alder_server.serve.standalone import StandaloneSettings
from leaf.service import Leaf
from leaf.settings import LeafSettings

ROLES = {
    "reader": ("query", "events*"),
    "writer": ("append", "events*"),
    "definer": ("define", "events*"),
    "keeper": ("operate", "events*"),
    "repairer": ("query operate", "events*"),
    "operator": ("operate", "*"),
    "archivist": ("query operate", "*"),
    "elsewhere": ("query append define operate", "other"),
}
USERS = (*ROLES, "admin", "idle")
"""Each has the role of its name; ``idle`` has none."""
_CLAIMS = {"iss": "issuer", "aud": "alder"}
_KEY = ECKey.generate_key("P-256")


@dataclass(frozen=True)
class Caller:
    """``state``: of its token. Those that begin with "valid" prove the user."""

    user: str
    state: str
    token: str

    @property
    def is_valid(self) -> bool:
        return self.state.startswith("valid")


@dataclass
class Site:
    """A server or a cluster with the collection ``events``; ``nodes``: addresses by kind."""

    nodes: dict[str, str]
    pg_port: int
    http_port: int
    secret: str
    pid: int = 0
    root: Path | None = None
    collection_id: int = 0

    def connect(self, token: str = "") -> Connection:
        """With the nodes' secret, unless a token is given."""
        return alder.connect([*self.nodes.values()][-1], token=token or self.secret)

    def traces(self) -> list[Path]:
        """Of real processes: the log, the catalog, and their arguments and environments."""
        if self.root is None:
            return []
        children = Path(f"/proc/{self.pid}/task/{self.pid}/children").read_text().split()
        shown = [
            Path(f"/proc/{pid}/{name}")
            for pid in (self.pid, *children)
            for name in ("cmdline", "environ")
        ]
        return [self.root / "serve.log", *self.root.glob("data/catalog*"), *shown]

    def callers(self, with_bad_tokens: tuple[str, ...]) -> list[Caller]:
        """Makes roles, tokens and the collection. The last caller has the newest token."""
        found = [Caller("node", "valid", self.secret), Caller("admin", "none", "")]
        with self.connect() as connection:
            access = connection.access
            connection.create_collection("events", shards=1, log_partitions=1)
            connection.append("events", [{"n": 1}])
            connection.execute("FROM events")
            self.collection_id = connection.collections()[0].collection_id
            for role, (rights, pattern) in ROLES.items():
                access.grant(role, rights.split(), on=pattern)
            for user in USERS:
                create = partial(access.create_token, user, roles=[user] * (user != "idle"))
                tokens = {}
                if user in with_bad_tokens:
                    tokens = {
                        "expired": create(lifetime_s=1e-6).secret,
                        "revoked": create().secret,
                        "other secret": create().secret[:-8] + "0" * 8,
                        "other server": new_token(),
                        "expired JWT": jwt_of(user, exp=int(time.time()) - 3600),
                        "other audience": jwt_of(user, aud="mail"),
                        "other issuer": jwt_of(user, iss="another"),
                        "other signature": jwt_of(user, ECKey.generate_key("P-256")),
                        "valid JWT": jwt_of(user),
                    }
                    access.revoke_token(tokens["revoked"])
                tokens["valid"] = create().secret
                found += [Caller(user, *one) for one in tokens.items()]
        return found


def jwt_of(user: str, key: ECKey = _KEY, **claims: object) -> str:
    # Some tokens are made when the tests are collected, so they must outlast the longest run.
    usual = {**_CLAIMS, "sub": user, "roles": [user], "exp": int(time.time()) + 7 * 86_400}
    return jwt.encode({"alg": "ES256"}, usual | claims, key)


def _auth(root: Path) -> tuple[dict[str, object], str]:
    """The table ``[auth]``, and the secret of nodes."""
    keys, secret = root / "keys.json", root / "secret"
    keys.write_text(json.dumps({"keys": [_KEY.as_dict(private=False)]}))
    new_secret_file(secret)
    issuer = {"issuer": _CLAIMS["iss"], "audience": _CLAIMS["aud"], "keys": str(keys)}
    table = {"mode": "required", "secret_file": str(secret), "jwt": issuer}
    return table, secret.read_text().strip()


@contextmanager
def one_process(root: Path, tls: bool = False, **leaf: object) -> Iterator[Site]:
    auth = settings_from(AuthSettings, _auth(root)[0], "auth")
    settings = StandaloneSettings(auth=auth, leaf=LeafSettings(**leaf))
    with listening(root, auth=True, tls=tls, settings=settings) as server:
        yield Site({"server": server.target}, server.pg_port, server.http_port, server.secret)


@contextmanager
def query_process(root: Path) -> Iterator[Site]:
    """Real processes, which log all that they can."""
    (auth, secret), pg, http = _auth(root), free_port(), free_port()
    server = standalone(root, {}, query_processes=1)
    with (root / "serve.toml").open("a") as file:
        for name, table in (("auth.jwt", auth.pop("jwt")), ("auth", auth)):
            print(
                f"[{name}]",
                *(f'{key} = "{one}"' for key, one in table.items()),
                sep="\n",
                file=file,
            )
    serve = server.processes["serve"]
    serve.arguments += f"--pg-port {pg} --http-port {http} --log-level debug".split()
    server.start()
    try:
        yield Site({"server": server.target}, pg, http, secret, serve.process.pid, root)
    finally:
        server.stop()


@contextmanager
def cluster(root: Path) -> Iterator[Site]:
    """A node of each kind, each on its own port, on one thread of this process."""
    starts = {
        "controller": controller_node,
        "leaf": leaf_node,
        "tailer": tailer_node,
        "aggregator": aggregator_node,
    }
    auth, secret = _auth(root)
    site = Site(
        {kind: f"127.0.0.1:{free_port()}" for kind in starts}, free_port(), free_port(), secret
    )
    stack, loop = AsyncExitStack(), asyncio.new_event_loop()
    leaf = partial(Leaf, seal_executor=stack.enter_context(ThreadPoolExecutor(1)))
    thread = Thread(target=loop.run_forever)
    thread.start()
    try:
        for kind, start in starts.items():
            more = {} if kind == "controller" else {"controller": site.nodes["controller"]}
            if kind == "aggregator":
                more |= {"pg_port": site.pg_port, "http_port": site.http_port}
            config = NodeConfig(kind, site.nodes[kind], data=str(root / kind), auth=auth, **more)
            with patch("alder_server.nodes.leaf.Leaf", leaf), patch("leaf.service.warm_up", id):
                asyncio.run_coroutine_threadsafe(start(stack, config), loop).result(WAIT_S_MAX)
        yield site
    finally:
        asyncio.run_coroutine_threadsafe(stack.aclose(), loop).result(WAIT_S_MAX)
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()
