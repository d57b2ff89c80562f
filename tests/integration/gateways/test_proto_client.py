"""The protos are self-contained: a JavaScript client needs nothing else."""

import json
import os
import shutil
import subprocess
from pathlib import Path

import jvm
import pytest
from listening_server import listening

PACKAGES = {"@grpc/grpc-js": "1.13.4", "@grpc/proto-loader": "0.7.15", "apache-arrow": "18.1.0"}
HERE = Path(__file__).parent


def install(directory: Path) -> None:
    pinned = [f"{name}@{version}" for name, version in PACKAGES.items()]
    options = ["--prefix", str(directory), "--ignore-scripts", "--no-audit", "--no-fund"]
    subprocess.run(["npm", "install", *options, *pinned], check=True)


@pytest.mark.skipif(not shutil.which("npm"), reason="JAVASCRIPT TESTS SKIPPED: npm is missing")
def test_a_client_generated_from_the_protos_appends_and_queries(tmp_path: Path) -> None:
    modules = jvm.cached(f"grpc-js-{'-'.join(PACKAGES.values())}", install) / "node_modules"
    with listening(tmp_path, auth=True, postgres=False, http=False) as server:
        with server.connect() as admin:
            admin.access.grant("shop", ["define", "append", "query"], on="orders")
            token = admin.access.create_token("shop", roles=["shop"]).secret
        printed = subprocess.check_output(
            ["node", HERE / "proto_client.js", HERE.parents[2] / "protos", server.target],
            env={"PATH": os.environ["PATH"], "NODE_PATH": str(modules), "ALDER_TOKEN": token},
        )
    assert json.loads(printed) == {
        "totals": [{"city": "Łódź", "total": 3.75}],
        "last": 999_999,
        "elsewhere": "PERMISSION_DENIED",
        "stranger": "UNAUTHENTICATED",
    }
