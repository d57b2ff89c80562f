"""Reads settings from TOML files into dataclasses, and rejects wrong names and values.

Leaves, tailers, aggregators and the controller each have a dataclass with their settings. The field
names of that dataclass are the keys of a TOML table.
"""

import dataclasses
import difflib
import tomllib
import types
import typing
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from alder.common_errors import invalid
from alder.defaults import DEFAULT_ADDRESS

SYSTEM_CA: Final = "system"
"""The value that selects the system's public CAs instead of a CA file."""


def is_address(text: str, port_min: int = 1) -> bool:
    """True for ``host:port``, with an IPv6 host in brackets."""
    host, _, port = text.rpartition(":")
    bare_v6 = ":" in host and not (host.startswith("[") and host.endswith("]"))
    number = int(port) if port.isascii() and port.isdigit() and len(port) <= 5 else -1
    return bool(host) and port_min <= number < 65536 and not bare_v6 and not {"/", " "} & set(host)


def check_listen(address: str) -> None:
    """Raises AlderError(INVALID_ARGUMENT) if a server can't listen on this address.

    gRPC itself would accept wrong ports: it reduces a port that is too large modulo 65536, and
    picks an arbitrary port if the address has none.
    """
    if not is_address(address, port_min=0):
        raise invalid(
            f"can't listen on {address!r}: write host:port, for example {DEFAULT_ADDRESS}, with a "
            "port up to 65535"
        )


@dataclass(frozen=True, slots=True)
class TlsSettings:
    """The table ``[tls]`` of a settings file. Files are in PEM format.

    - ``cert``, ``key``: the certificate that this process presents, as server and as client.
    - ``ca``: the CAs that this process trusts; by default the public CAs.
    - ``mutual``: every client must present a certificate signed by ``ca``.
    - ``peer_name``: the name in the certificates of other nodes, if that is not their host name.
    """

    cert: str = ""
    key: str = ""
    ca: str = ""
    mutual: bool = False
    peer_name: str = ""

    def __post_init__(self) -> None:
        if bool(self.cert) != bool(self.key):
            raise invalid("TLS needs both a certificate and its key; specify both files")
        if self.mutual and self.ca in ("", SYSTEM_CA):
            message = "mutual TLS needs your own CA; specify its certificate file with --tls-ca"
            raise invalid(message)


@dataclass(frozen=True, slots=True)
class NodeConfig:
    """The settings file of ``alder leaf|tailer|aggregator|controller``.

    - ``listen``: the address to listen on; port 0 means any free port.
    - ``advertise``: the host name that other nodes use; by default the host in ``listen``.
    - ``controller``: the address of the controller, for all other nodes.
    - ``data``: the directory for the data of a leaf or the controller.
    - ``metrics_port``: the port for Prometheus; 0 for none.
    - ``settings``: the settings of this kind of node.
    - ``zone``: the failure domain; replicas are spread over zones.
    - ``catalog``: the store that several controllers share; a single controller keeps the catalog
      in ``data``.
    - ``log``: the Kafka brokers that store appended records; by default the controller stores them.
    - ``checkpoints``: where leaves store checkpoints, from which new replicas start.
    - ``storage``: like ``checkpoints``, and it also takes old segments, the log and the catalog.
    - ``pg_port``, ``http_port``: the ports of an aggregator's gateways, or ``"off"``.
    - ``auth``, ``tls``: authentication and encryption.
    - ``memory_bytes``: the memory budget of a leaf or an aggregator; 0 for the default.
    - ``query_processes``: how many further processes of a leaf or an aggregator run queries.
    """

    node_id: str
    listen: str = "127.0.0.1:0"
    advertise: str = ""
    controller: str = ""
    data: str = ""
    metrics_port: int = 0
    settings: Mapping[str, object] = field(default_factory=dict)
    zone: str = ""
    catalog: str = ""
    log: str = ""
    checkpoints: str = ""
    pg_port: int | str = ""
    http_port: int | str = ""
    auth: Mapping[str, object] = field(default_factory=dict)
    tls: TlsSettings = field(default_factory=TlsSettings)
    memory_bytes: int = 0
    storage: str = ""
    query_processes: int | None = None

    def __post_init__(self) -> None:
        check_listen(self.listen)


def load_node(path: Path | None, **options: object) -> NodeConfig:
    """Reads a node's settings file, if there is one, and applies ``options`` as overrides.

    Raises AlderError(INVALID_ARGUMENT) for an invalid setting; the message says what is wrong and
    where.
    """
    return settings_from(NodeConfig, load_with_options(path, options), str(path or "options"))


def load_with_options(path: Path | None, options: Mapping[str, object]) -> dict[str, object]:
    """Reads a settings file and overrides its values with command-line options.

    An option such as ``tls_ca`` sets ``ca`` in the table ``[tls]``.
    """
    table = load_table(path) if path else {}
    for option, value in options.items():
        if value in (None, ""):
            continue
        group, _, name = option.partition("_")
        if group not in ("auth", "tls"):
            table[option] = value
        elif isinstance(inner := table.setdefault(group, {}), dict):
            inner[name] = value
    return table


def load_table(path: Path) -> dict[str, object]:
    """Reads a TOML file. Raises AlderError(INVALID_ARGUMENT) if that fails."""
    try:
        with path.open("rb") as file:
            return tomllib.load(file)
    except OSError as error:
        raise invalid(f"can't read the settings file {path}: {error.strerror}") from error
    except (tomllib.TOMLDecodeError, UnicodeDecodeError) as error:
        raise invalid(f"{path} is not valid TOML: {error}") from error


T = typing.TypeVar("T")


def settings_from(kind: type[T], table: Mapping[str, object], where: str) -> T:
    """Makes an instance of the dataclass ``kind`` from a table; missing fields get their defaults.

    Raises AlderError(INVALID_ARGUMENT) for an unknown name (the message suggests a similar one), a
    value of a wrong type, or a missing field that has no default.
    """
    if not dataclasses.is_dataclass(kind):
        raise TypeError(f"{kind.__name__} is not a dataclass")
    hints = typing.get_type_hints(kind)
    for name, value in table.items():
        if name not in hints:
            near = difflib.get_close_matches(name, hints, n=1)
            advice = f"; did you mean {near[0]!r}?" if near else f"; known: {', '.join(hints)}"
            raise invalid(f"{where}: there is no setting {name!r}{advice}")
        if not _fits(value, hints[name]):
            message = f"{where}: {name} must be of type {_type_name(hints[name])}, not {value!r}"
            raise invalid(message)
    missing = [
        entry.name
        for entry in dataclasses.fields(kind)
        if entry.name not in table
        and entry.default is dataclasses.MISSING
        and entry.default_factory is dataclasses.MISSING
    ]
    if missing:
        raise invalid(f"{where}: {', '.join(missing)} must be set")
    values = {
        name: settings_from(hints[name], value, f"{where}: {name}")
        if dataclasses.is_dataclass(hints[name]) and isinstance(value, Mapping)
        else value
        for name, value in table.items()
    }
    return kind(**values)


def _fits(value: object, hint: object) -> bool:
    if isinstance(hint, types.UnionType):
        return any(_fits(value, part) for part in typing.get_args(hint))
    if dataclasses.is_dataclass(hint):
        return isinstance(value, Mapping)
    kind = typing.get_origin(hint) or hint
    if kind is float:
        return isinstance(value, int | float) and not isinstance(value, bool)
    if kind is int:
        return isinstance(value, int) and not isinstance(value, bool)
    return isinstance(kind, type) and isinstance(value, kind)


def _type_name(hint: object) -> str:
    return hint.__name__ if isinstance(hint, type) else str(hint)
