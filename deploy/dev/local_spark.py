"""Runs Python scripts with a local Apache Spark on loopback, for development and tests.

Needs Java 25. PySpark is installed once per version in the user's cache directory, and scripts
see it beside the packages of this interpreter. As a script, it runs another one:

    python deploy/dev/local_spark.py job.py [ARGUMENT ...]
"""

import os
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from jvm import ServerError, ToolsMissing, cached, run

VERSION: Final = "4.3.0"
LOOPBACK: Final = "127.0.0.1"
TWO_THREADS: Final = "local[2]"
TWO_EXECUTORS: Final = "local-cluster[2,1,1024]"
"""Two executor processes, each with one core and 1,024 MiB."""
_SETTINGS: Final = {
    "spark.driver.host": LOOPBACK,
    "spark.driver.bindAddress": LOOPBACK,
    "spark.ui.enabled": "false",
    "spark.ui.showConsoleProgress": "false",
    "spark.master.rest.enabled": "false",
    "spark.sql.session.timeZone": "UTC",
    "spark.sql.shuffle.partitions": "4",
}
_SESSION: Final = """
import runpy, sys
from pyspark.sql import SparkSession
with SparkSession.builder.getOrCreate() as spark:
    del sys.argv[0]
    runpy.run_path(sys.argv[0], {"spark": spark}, "__main__")
"""


def installed() -> Path:
    """Returns the directory with PySpark, installing it if needed. Raises ServerError."""
    if shutil.which("java") is None:
        raise ToolsMissing("java not found on the PATH")

    def install(home: Path) -> None:
        line = [sys.executable, "-m", "pip", "install", "--quiet", "--target", str(home)]
        run([*line, f"pyspark=={VERSION}"], Path.cwd(), "pip could not install PySpark")

    return cached(f"pyspark-{VERSION}", install)


@contextmanager
def start_script(
    script: str,
    *arguments: object,
    master: str = TWO_THREADS,
    settings: Mapping[str, str] | None = None,
    log: Path | None = None,
) -> Iterator[subprocess.Popen[str]]:
    """Starts the Python code ``script``, in which ``spark`` is a session. Raises ServerError.

    The script gets ``arguments`` in ``sys.argv[1:]`` and runs in a temporary directory. Its
    standard input and output are pipes, and Spark's messages go to the file ``log``. ``settings``
    are Spark properties. Leaving the context kills all of its processes that still run.
    """
    home = installed()
    with tempfile.TemporaryDirectory(prefix="spark-") as scratch:
        Path(scratch, "script.py").write_text(script)
        options = ["--master", master]
        for name, value in {**_SETTINGS, **(settings or {})}.items():
            options += ["--conf", f"{name}={value}"]
        environment = {
            **os.environ,
            "PYTHONPATH": os.pathsep.join(filter(None, [str(home), os.environ.get("PYTHONPATH")])),
            "PYSPARK_PYTHON": sys.executable,
            "PYSPARK_SUBMIT_ARGS": shlex.join([*options, "pyspark-shell"]),
            "SPARK_HOME": str(home / "pyspark"),
            "SPARK_LOCAL_IP": LOOPBACK,
            "SPARK_LOCAL_HOSTNAME": LOOPBACK,
            "SPARK_LOCAL_DIRS": scratch,
            "SPARK_SCALA_VERSION": "2.13",
        }
        with (
            (log or Path(scratch, "spark.log")).open("w") as messages,
            subprocess.Popen(
                [sys.executable, "-u", "-c", _SESSION, "script.py", *map(str, arguments)],
                cwd=scratch,
                env=environment,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=messages,
                text=True,
                start_new_session=True,
            ) as process,
        ):
            try:
                yield process
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)


def run_script(
    script: str,
    *arguments: object,
    master: str = TWO_THREADS,
    settings: Mapping[str, str] | None = None,
    timeout_s: float = 1_800.0,
) -> str:
    """Runs a script to its end as :func:`start_script` describes, and returns what it printed.

    Raises ServerError with Spark's last messages if the script fails.
    """
    with tempfile.NamedTemporaryFile() as file:
        log = Path(file.name)
        with start_script(script, *arguments, master=master, settings=settings, log=log) as process:
            printed, _ = process.communicate(timeout=timeout_s)
        if process.returncode:
            messages = log.read_text(errors="replace").splitlines()
            without_java_frames = "\n".join(line for line in messages if line[:4] != "\tat ")
            raise ServerError(f"the Spark script failed: {without_java_frames[-6000:]}")
    return printed


if __name__ == "__main__":
    print(run_script(Path(sys.argv[1]).read_text(), *sys.argv[2:]), end="")
