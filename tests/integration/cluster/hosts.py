"""Simulated hosts for network partitions: network namespaces on a bridge, one address each.

Everything runs inside the namespaces that :data:`ISOLATED` creates. No packet can leave them, they
need no privileges, and all their processes end when the first process ends.
"""

import ctypes
import os
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

ISOLATED = ("unshare", "--map-root-user", "--net", "--pid", "--mount-proc", "--kill-child")
"""A command prefix that runs the command in isolated namespaces."""
HUB = "hub"
"""The host that has the bridge and runs this process."""


class Network:
    def __init__(self, hosts: Sequence[str]) -> None:
        assert os.getpid() == 1, "only a process that was started by ISOLATED may change links"
        numbers = {name: number for number, name in enumerate([HUB, *hosts], 1)}
        self.addresses = {name: f"10.77.0.{number}" for name, number in numbers.items()}
        macs = self._macs = {
            name: f"02:00:00:00:00:{number:02x}" for name, number in numbers.items()
        }
        subprocess.run(["mount", "-t", "tmpfs", "tmpfs", "/run"], check=True)
        _ip("link add name eth0 type bridge", f"netns attach {HUB} 1")
        for name in hosts:
            _ip(f"netns add {name}")
            _ip(f"link add name {name} up master eth0 type veth peer name eth0 netns {name}")
        # Static ARP entries keep a sender from detecting dropped packets by a failed ARP request.
        neighbours = [f"neigh add {self.addresses[to]} lladdr {macs[to]} dev eth0" for to in macs]
        for name, address in self.addresses.items():
            with self.on(name):
                _ip("link set dev lo up", f"link set dev eth0 address {macs[name]} up")
                _ip(f"address add {address}/24 dev eth0", *neighbours)

    @contextmanager
    def on(self, host: str) -> Iterator[None]:
        """Processes that this thread starts within the context run on ``host``."""
        _enter(host)
        try:
            yield
        finally:
            _enter(HUB)

    @contextmanager
    def cut_off(self, hosts: Sequence[str]) -> Iterator[None]:
        """Drops all packets from and to these hosts, whose links stay up."""
        _ip(*(f"link set dev {name} nomaster" for name in hosts))
        try:
            yield
        finally:
            _ip(*(f"link set dev {name} master eth0" for name in hosts))

    @contextmanager
    def cut_between(self, host: str, other: str) -> Iterator[None]:
        """Drops the packets from one host to another, and no others."""

        def send_to(mac: str) -> None:
            with self.on(host):
                _ip(f"neigh replace {self.addresses[other]} lladdr {mac} dev eth0")

        send_to("02:00:00:00:ff:ff")
        try:
            yield
        finally:
            send_to(self._macs[other])


def _enter(host: str) -> None:
    with open(f"/run/netns/{host}") as namespace:
        if ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), 0):
            raise OSError(ctypes.get_errno(), f"can't enter the network of {host}")


def _ip(*commands: str) -> None:
    subprocess.run(["ip", "-batch", "-"], input="\n".join(commands) + "\n", text=True, check=True)
