"""The recipes of the manual's page on logs, run by a shell on files of their kind."""

import gzip
import json
import re
import shlex
import subprocess
from datetime import UTC, datetime, timedelta
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest
from listening_server import listening
from terminal import ALDER
from waiting import WAIT_S_MAX, eventually

from alder.errors import AlderError

MANUAL = (Path(__file__).parents[3] / "docs/load/logs.md").read_text()
THEN = datetime.now(UTC).replace(microsecond=0) - timedelta(days=2)
AT = f"{THEN:%Y-%m-%dT%H:%M:%SZ}"


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with listening(tmp_path_factory.mktemp("server"), postgres=False, http=False) as started:
        yield started


def follow_recipe(server, root: Path, title: str, files: dict[str, bytes], count: int) -> list:
    """Returns the result of the recipe's query, once ``count`` rows have the time ``THEN``."""
    for name, data in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_bytes(data)
    recipe = re.search(rf"\*\*{title}.*?```sh\n(.*?)alder sql \"(.*?)\"", MANUAL, re.DOTALL)
    load = recipe[1].replace("/var/log", str(root)).replace("alder", shlex.join(ALDER), 1)
    shell = ["sh", "-c", load]
    subprocess.run(shell, cwd=root, env=server.environment(), timeout=WAIT_S_MAX, check=True)
    name = re.search(r"FROM (\w+)", recipe[2])[1]
    with server.connect() as connection:

        def has_arrived() -> bool:
            times = connection.execute(f"SELECT _time FROM {name}").fetchall()
            return times == [(THEN.replace(tzinfo=None),)] * count

        eventually(has_arrived, "the rows", (AssertionError, AlderError))
        return sorted(connection.execute(recipe[2]).fetchall())


def test_nginx(server, tmp_path):
    visit = f'::1 - - [{THEN:%d/%b/%Y:%H:%M:%S %z}] "GET /a HTTP/1.1" 502 5 "-" "curl"\n'
    error = f"{THEN.astimezone(ZoneInfo('Europe/Berlin')):%Y/%m/%d %H:%M:%S} [crit] 9#9: failed\n"
    files = {"nginx/access.log": visit.encode() * 2, "nginx/error.log.1": error.encode()}
    assert follow_recipe(server, tmp_path, "nginx", files, 3) == [("/a", 2)]


@pytest.mark.parametrize("width", [0, 80], ids=["few fields", "many fields"])
def test_kubernetes(tmp_path, width):
    fields = {"message": "timeout"} | {f"k{number}": "v" for number in range(width)}
    files = {
        "pods/shop_cart-1_0f/app/0.log": f"{AT} stdout F {json.dumps(fields)}\n",
        "pods/shop_timeout-1_1f/app/0.log": f"{AT} stdout F the name of a pod is no word\n",
        "pods/shop_web-1_2f/app/0.log": f"{AT} stderr P read time\n{AT} stderr F out\n",
        "pods/other_cart-1_3f/app/0.log": f"{AT} stdout F timeout\n",
    }
    files = {name: text.encode() for name, text in files.items()}
    with listening(tmp_path, postgres=False, http=False) as server:
        found = follow_recipe(server, tmp_path, "Kubernetes", files, 4)
    assert found == [("cart-1", "timeout"), ("web-1", "read timeout")]


def test_cloudtrail(server, tmp_path):
    events = [{"eventTime": AT, "eventName": name, "userIdentity": {"arn": "x"}} for name in "AB"]
    files = {"cloudtrail/1.json.gz": gzip.compress(json.dumps({"Records": events}).encode())}
    assert follow_recipe(server, tmp_path, "CloudTrail", files, 2) == [("A", "x"), ("B", "x")]
