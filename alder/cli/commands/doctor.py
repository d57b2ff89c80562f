"""``alder doctor``: checks the machines of a running server, or this machine before startup."""

import time
from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import Final

import click

from alder import __version__, client
from alder.cli.health.checks import Finding, Level, clock, of_machines
from alder.cli.health.problems import of_data, of_nodes
from alder.cli.options import format_option, plain, print_json, server_option
from alder.client.channel import resolve_target
from alder.client.cluster.status import ClusterStatus
from alder.config import TlsSettings, check_listen
from alder.defaults import DEFAULT_ADDRESS
from alder.errors import AlderError, Reason
from alder.rpc.ports import check_ports
from alder.rpc.tls import TlsFiles
from alder.system.machine import Host, clock_ahead_us
from alder.system.terminal import printable

TIMEOUT_S: Final = 30.0


@click.command()
@click.option(
    "--data", metavar="DIR", help="Check this machine and data directory before starting a server."
)
@click.option(
    "--listen",
    metavar="HOST:PORT",
    multiple=True,
    help=f"With --data: an address that has to be free; repeatable [default: {DEFAULT_ADDRESS}].",
)
@click.option("--tls-cert", metavar="FILE", default="", help="With --data: the certificate.")
@click.option("--tls-key", metavar="FILE", default="", help="With --data: the private key.")
@click.option("--tls-ca", metavar="FILE", default="", help="With --data: the CA certificate.")
@format_option
@server_option
def doctor(
    data: str | None,
    listen: Sequence[str],
    tls_cert: str,
    tls_key: str,
    tls_ca: str,
    form: str,
    server: str | None,
) -> None:
    """Check disks, memory, open files, clocks, versions, certificates and ports.

    Checks all nodes of the server, and changes nothing. The exit code is 1 if a check failed, and 0
    if there are only warnings.
    """
    if data:
        tls = TlsSettings(tls_cert, tls_key, tls_ca)
        found = list(_before_start(data, listen or [DEFAULT_ADDRESS], tls))
    elif listen or tls_cert or tls_key or tls_ca:
        raise click.UsageError("--listen and the --tls options require --data")
    else:
        found = [one for address in resolve_target(server).split(",") for one in _ask(address)]
    found = sorted(dict.fromkeys(found), key=lambda one: (-one.level, one.check))
    if form == "json":
        print_json(plain(found))
    else:
        _print(found)
    if found[0].level is Level.FAILED:
        raise click.exceptions.Exit(1)


def _before_start(data: str, addresses: Sequence[str], tls: TlsSettings) -> Iterator[Finding]:
    host = Host(data=data, version=__version__)
    try:
        TlsFiles(tls)
        host.certificates = tls.cert, tls.ca
    except AlderError as error:
        yield Finding("certificates", Level.FAILED, "", error.message)
    yield from of_machines([host.measure()])
    for address in addresses:
        try:
            check_listen(address)
            check_ports(address, 0)
            yield Finding("ports", Level.OK, "", f"{address} is free")
        except AlderError as error:
            yield Finding("ports", Level.FAILED, "", error.message)


def _ask(address: str) -> Iterator[Finding]:
    asked_us = time.time_ns() // 1_000
    try:
        with client.connect(address) as connection:
            state = connection.status(timeout_s=TIMEOUT_S)
    except AlderError as error:
        is_away = error.reason in (Reason.UNAVAILABLE, Reason.DEADLINE)
        yield Finding("ports" if is_away else "access", Level.FAILED, "", error.message)
        return
    for own in state.machines[:1]:
        ahead_us = clock_ahead_us(own.time_us, asked_us, time.time_ns() // 1_000)
        yield clock(own.node, ahead_us, "this machine")
    yield Finding("ports", Level.OK, "", f"{address} answers")
    yield from of_nodes(state)
    yield from of_machines(state.machines)
    yield from (Finding("versions", Level.WARNING, "", one) for one in _other_releases(state))
    yield from (Finding("access", Level.WARNING, "", one) for one in state.warnings)
    yield from (Finding("data", Level.FAILED, "", one) for one in of_data(state))


def _other_releases(state: ClusterStatus) -> Iterator[str]:
    if not state.machines:
        yield "no machine was checked; the checks need the privilege `operate`"
        return
    if (version := state.machines[0].version) != __version__:
        yield f"the client has version {__version__}, the server has {version}; upgrade the older"


def _print(found: Sequence[Finding]) -> None:
    """Prints every warning and failure. The successful results of a check share one line."""
    for (level, check), group in groupby(found, lambda one: (one.level, one.check)):
        lines = list(map(str, group))
        if level is Level.OK and len(lines) > 1:
            lines = [f"{lines[0]} (and {len(lines) - 1} more)"]
        for line in lines:
            click.echo(f"{level.name.lower():8} {check:13} {printable(line)}")
