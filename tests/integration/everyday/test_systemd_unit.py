"""The systemd unit is valid, and its command starts a server that stops as systemd stops it."""

import configparser
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from manual import ROOT, terminal

UNIT = ROOT / "deploy/alder.service"
PROGRAM = "/opt/alder/bin/alder"


def start_command() -> str:
    unit = configparser.ConfigParser(interpolation=None)
    unit.read(UNIT)
    return unit["Service"]["ExecStart"]


@pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="SYSTEMD TEST SKIPPED: no systemd")
def test_systemd_accepts_the_unit(tmp_path: Path) -> None:
    """The program must exist, so the copy names another one. Unknown keys only cause warnings."""
    copy = tmp_path / UNIT.name
    copy.write_text(UNIT.read_text().replace(PROGRAM, sys.executable))
    ran = subprocess.run(["systemd-analyze", "verify", copy], capture_output=True, text=True)
    assert ran.returncode == 0, ran.stderr
    assert UNIT.name not in ran.stdout + ran.stderr


def test_the_command_of_the_unit_starts_a_server_that_stops_on_sigterm(tmp_path: Path) -> None:
    program, *arguments = shlex.split(start_command())
    assert program == PROGRAM
    (tmp_path / "etc/alder").mkdir(parents=True)
    (tmp_path / "etc/alder/alder.toml").touch()
    relative = shlex.join(one.removeprefix("/") for one in arguments)
    with terminal(tmp_path) as shell:
        shell.run(f"alder {relative} --pg-port off &")
        assert shell.run("alder whoami", check=False).returncode == 1
        shell.run("alder token create root --role admin --secret-file var/lib/alder/node-secret")
        shell.stop_server()
