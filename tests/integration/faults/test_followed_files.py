"""Every line of a followed file arrives once, while logrotate runs and the server is killed."""

import os
import random
import shutil
import subprocess
import time
from pathlib import Path

import pytest
import volume
from deployment import standalone
from waiting import WAIT_S_MAX, eventually

LOGROTATE = shutil.which("logrotate", path=f"{os.environ['PATH']}:/usr/sbin")
WAYS = {
    "renamed": ("create compress delaycompress", '{{"message": "{}"}}\n'),
    "packed": ("create compress", "level=info message={}\n"),
    "copied": ("copytruncate", "2026-03-01 08:00:00,123 INFO {}\n"),
    "both": ("copytruncate compress", "{}\n"),
}
"""The directives for each log, and the form of its lines."""


@pytest.mark.skipif(not LOGROTATE, reason="ROTATION TESTS SKIPPED: install logrotate")
def test_lines_arrive_once_through_rotations_and_kills(tmp_path: Path) -> None:
    rng, written, config = random.Random(1), [], tmp_path / "logrotate.conf"
    (folder := tmp_path / "logs").mkdir(0o755)
    config.touch(0o644)
    config.write_text(
        "".join(
            "\n".join([f"{folder}/{name}.log {{", "rotate 999", *directives.split(), "}\n"])
            for name, (directives, _) in WAYS.items()
        )
    )

    def write() -> None:
        for name, (_, form) in WAYS.items():
            messages = [f"{name}{len(written) + n}" for n in range(rng.choice([1, 3, 500]))]
            written.extend(messages)
            with (folder / f"{name}.log").open("a") as file:
                file.writelines(map(form.format, messages))

    def rotate() -> None:
        write()
        command = [LOGROTATE, "--force", "--state", tmp_path / "logrotate.state", config]
        subprocess.run(command, check=True, timeout=WAIT_S_MAX)
        write()

    def check() -> None:
        with deployment.connect() as connection:

            def found() -> list[str]:
                return [one for (one,) in connection.execute("SELECT message FROM app").fetchall()]

            eventually(lambda: set(found()) >= set(written), "reading all lines")
            assert sorted(found()) == sorted(written)

    deployment = standalone(tmp_path, {})
    deployment.start()
    try:
        rotate()
        url = f"file://{folder}/*.log*?follow=true"
        created = deployment.alder("collection", "create", "app", "--source", url)
        assert created.returncode == 0, created.stderr
        for _ in range(volume.size(1, 20)):
            check()
            for _ in range(3):
                rotate()
                time.sleep(rng.uniform(0, 0.3))  # Varies the moment within a poll.
            deployment.processes["serve"].kill()
            rotate()
            rotate()
            deployment.start()
        check()
        shutil.rmtree(folder)
        verified = deployment.alder("verify", "app")
        assert verified.returncode == 0, verified.stdout + verified.stderr
    finally:
        deployment.stop()
