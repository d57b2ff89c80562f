"""A real S3-compatible server on loopback, for development and tests: S3Proxy over a directory.

Needs Java 25 and Maven. As a script, it runs a server until Ctrl-C. Buckets are directories in
DIR/buckets:

    python deploy/dev/s3_server.py --port 9000 --data DIR
"""

import argparse
import signal
import subprocess
import tempfile
from pathlib import Path
from typing import Final

from jvm import ServerError, command, free_port, prepared, start

VERSION: Final = "2.6.0"
ACCESS_KEY_ID: Final = "local-identity"
SECRET_ACCESS_KEY: Final = "local-credential"
REGION: Final = "us-east-1"
STOP_S_MAX: Final = 120.0
_LOGGING: Final = """<configuration>
<appender name="out" class="ch.qos.logback.core.ConsoleAppender">
<encoder><pattern>%date %level %message%n</pattern></encoder>
</appender>
<root level="warn"><appender-ref ref="out"/></root>
</configuration>"""
"""A logging configuration that stops the server from logging every buffer it transfers."""


def environment_for(address: str) -> dict[str, str]:
    """The environment variables for a client of the server at ``host:port``."""
    return {
        "AWS_ENDPOINT_URL": f"http://{address}",
        "AWS_ALLOW_HTTP": "true",
        "AWS_REGION": REGION,
        "AWS_ACCESS_KEY_ID": ACCESS_KEY_ID,
        "AWS_SECRET_ACCESS_KEY": SECRET_ACCESS_KEY,
    }


class S3Server:
    """An S3 server that keeps its buckets in ``directory``, across kills and restarts."""

    def __init__(self, directory: Path, port: int = 0) -> None:
        self.port = port or free_port()
        self._directory = directory
        self._process: subprocess.Popen[bytes] | None = None

    @property
    def environment(self) -> dict[str, str]:
        """The environment variables for a client of this server."""
        return environment_for(f"127.0.0.1:{self.port}")

    def bucket(self, name: str) -> Path:
        """Creates a bucket, and returns the directory that holds its objects."""
        path = self._directory / "buckets" / name
        path.mkdir(parents=True, exist_ok=True)
        return path

    def start(self) -> None:
        """Starts the server and waits until it accepts connections. Raises ServerError."""
        home = prepared(f"s3proxy-{VERSION}", [f"org.gaul:s3proxy:{VERSION}"])
        (self._directory / "buckets").mkdir(parents=True, exist_ok=True)
        config = self._directory / "s3proxy.conf"
        config.write_text(self._properties())
        logging = self._directory / "logback.xml"
        logging.write_text(_LOGGING)
        options = [f"-Dlogback.configurationFile={logging}"]
        line = command(home, options, "org.gaul.s3proxy.Main", "--properties", str(config))
        self._process = start(line, self.port, self._directory / "server.out")

    def kill(self) -> None:
        """Kills the server with SIGKILL and waits for it to exit."""
        if self._process is not None:
            self._process.kill()
            self._process.wait(STOP_S_MAX)
        self._process = None

    def _properties(self) -> str:
        values = {
            "s3proxy.endpoint": f"http://127.0.0.1:{self.port}",
            "s3proxy.authorization": "aws-v2-or-v4",
            "s3proxy.identity": ACCESS_KEY_ID,
            "s3proxy.credential": SECRET_ACCESS_KEY,
            "jclouds.provider": "filesystem-nio2",
            "jclouds.identity": "unused",
            "jclouds.credential": "unused",
            "jclouds.filesystem.basedir": str(self._directory / "buckets"),
        }
        return "".join(f"{name}={value}\n" for name, value in values.items())


def main() -> None:
    """Runs a server until SIGINT or SIGTERM."""
    parser = argparse.ArgumentParser(description="An S3-compatible server on loopback.")
    parser.add_argument("--port", type=int, default=9000)
    parser.add_argument("--data", type=Path, help="Data directory (default: a temporary one).")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with tempfile.TemporaryDirectory() as scratch:
        server = S3Server(options.data or Path(scratch), options.port)
        try:
            server.start()
            print(
                *(f"export {name}={value}" for name, value in server.environment.items()), sep="\n"
            )
            signal.pause()
        except ServerError as error:
            raise SystemExit(f"the server did not start: {error}") from error
        except KeyboardInterrupt:
            pass
        finally:
            server.kill()


if __name__ == "__main__":
    main()
