"""Which ports the gateways get, and which settings cause security warnings."""

import pytest
from jvm import free_port

from alder.auth.settings import AuthSettings
from alder.config import TlsSettings, load_node
from alder.errors import AlderError
from alder_server.nodes import gateways
from alder_server.nodes.gateways import Listeners, listening
from alder_server.nodes.security import warnings_of


@pytest.fixture
def default(monkeypatch):
    monkeypatch.delenv(gateways.PG_PORT_VARIABLE, raising=False)
    monkeypatch.setattr(gateways, "PG_PORT_DEFAULT", free_port())
    return gateways.PG_PORT_DEFAULT


def test_the_default_port_is_on_loopback_and_is_skipped_if_taken(default):
    with listening("127.0.0.2:0", "", "") as first, listening("127.0.0.1:0", "", "") as second:
        assert (
            first.described(TlsSettings())
            == f" (PostgreSQL on 127.0.0.1:{default}, database alder_pg)"
        )
        assert second == Listeners()
        with pytest.raises(AlderError, match="is taken"), listening("127.0.0.1:0", default, ""):
            pass
    with listening(f"127.0.0.1:{default}", "", "") as beside_grpc:
        assert beside_grpc == Listeners()


def test_the_environment_changes_only_the_default(default, monkeypatch):
    monkeypatch.setenv(gateways.PG_PORT_VARIABLE, "off")
    with (
        listening("127.0.0.2:0", "", "") as unnamed,
        listening("127.0.0.2:0", default, "") as named,
    ):
        assert unnamed == Listeners()
        assert named.postgres.getsockname() == ("127.0.0.2", default)


@pytest.mark.parametrize("port", ["65536", -1, "on", "a:1", "²"])
def test_an_invalid_port_is_refused(port):
    with pytest.raises(AlderError, match="invalid port"), listening("127.0.0.1:0", "off", port):
        pass


def test_options_override_the_tables_of_the_config_file(tmp_path):
    (file := tmp_path / "node.toml").write_text('[tls]\ncert = "a"\nkey = "b"\nmutual = true')
    node = load_node(
        file, node_id="n", tls_key="k", tls_ca="c", tls_mutual=None, auth_mode="required"
    )
    assert (node.tls, node.auth) == (TlsSettings("a", "k", "c", True), {"mode": "required"})


@pytest.mark.parametrize(
    ("host", "mode", "tls", "cures"),
    [
        ("localhost", "off", (), []),
        ("[::1]", "required", (), []),
        ("[::]", "off", ("cert", "key"), ["--auth required, or listen on 127.0.0.1"]),
        ("0.0.0.0", "required", (), ["--tls-cert and --tls-key"]),
        ("0.0.0.0", "required", ("cert", "key"), []),
        ("0.0.0.0", "off", ("cert", "key", "ca", True), []),
    ],
)
def test_warnings(host, mode, tls, cures):
    warnings = warnings_of(f"{host}:1", AuthSettings(mode), TlsSettings(*tls))
    assert [one.partition("start it with ")[2] for one in warnings] == cures
