"""A hung test fails and prints its stacks, under the project's own pytest configuration."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

ROOT = Path(__file__).resolve().parents[2]
SAMPLES = """
import ctypes, signal, threading, time
import pytest

def test_timer():
    print("minutes left:", round(signal.getitimer(signal.ITIMER_REAL)[0] / 60))

def in_the_background():
    time.sleep(3600)

def deadlock_with_the_gil():
    mutex = ctypes.create_string_buffer(128)
    for _ in range(2):
        ctypes.PyDLL(None).pthread_mutex_lock(mutex)

@pytest.fixture
def stuck_server():
    yield
    time.sleep(3600)

@pytest.mark.timeout(3, func_only=True)
def test_python():
    threading.Thread(target=in_the_background, daemon=True).start()
    time.sleep(3600)

@pytest.mark.timeout(3, func_only=True)
def test_native():
    deadlock_with_the_gil()

@pytest.mark.timeout(3, func_only=True)
def test_teardown(stuck_server):
    assert False
"""


def run_samples(folder, *arguments):
    (folder / "test_samples.py").write_text(SAMPLES)
    project = "-c", ROOT / "pyproject.toml", "-p", "conftest", "--rootdir", folder
    inherited = {name: value for name, value in os.environ.items() if "PYTEST" not in name}
    paths = ROOT / "tests", ROOT / "tests/models", ROOT / "tests/integration/support"
    done = subprocess.run(
        [sys.executable, "-m", "pytest", *project, "test_samples.py", *arguments],
        cwd=folder,
        env=inherited | {"PYTHONPATH": os.pathsep.join(map(str, paths))},
        capture_output=True,
        text=True,
        timeout=120,
    )
    return done.returncode, done.stdout + done.stderr


@pytest.mark.parametrize(("options", "minutes"), [((), 5), (("--long",), 0)])
def test_the_limit_is_five_minutes_except_with_long(tmp_path, options, minutes):
    code, output = run_samples(tmp_path, "-s", "-k", "test_timer", *options)
    assert code == 0, output
    assert f"minutes left: {minutes}\n" in output


def test_a_hang_in_python_fails_with_the_stacks_of_all_threads(tmp_path):
    code, output = run_samples(tmp_path, "-n1", "-k", "test_python")
    assert code == 1, output
    assert "from pytest-timeout" in output
    assert "in in_the_background" in output
    assert "crashed" not in output


@pytest.mark.parametrize(
    ("sample", "function"),
    [("test_native", "deadlock_with_the_gil"), ("test_teardown", "stuck_server")],
)
def test_a_hang_that_a_signal_does_not_end_stops_the_worker_once(tmp_path, sample, function):
    code, output = run_samples(tmp_path, "-n1", "-k", sample)
    assert code == 1, output
    assert output.count(f" in {function}\n") == 1, output
    assert f"crashed while running 'test_samples.py::{sample}'" in output
