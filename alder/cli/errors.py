"""Reports a failed command with one line on stderr and an exit code, never with a traceback.

The exit code is 1 for an error, 2 for wrong usage and 130 after Ctrl-C. If the output goes to a
pipe that the other program closes, the command ends without a message.
"""

import errno
import logging
import re
from collections.abc import Iterator
from contextlib import contextmanager
from typing import IO, Any, Final

import click

logger = logging.getLogger(__name__)
EXIT_INTERRUPTED: Final = 130
MESSAGE_LENGTH_MAX: Final = 2000
_ESCAPES: Final = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]|\x1b\][^\x07]*\x07")
_BLANKS: Final = re.compile(r"[\s\x00-\x1f\x7f-\x9f]+")


class CommandError(click.ClickException):
    """A failure of a command, shown to the user as ``alder: MESSAGE``."""

    def show(self, file: IO[Any] | None = None) -> None:
        """Prints the error message to stderr, on one line."""
        click.echo(f"alder: {one_line(self.message)}", file=file, err=file is None)


def one_line(message: str) -> str:
    """Formats a message as one line, without control characters that a terminal would act on."""
    line = _BLANKS.sub(" ", _ESCAPES.sub("", message)).strip()
    return line if len(line) <= MESSAGE_LENGTH_MAX else line[: MESSAGE_LENGTH_MAX - 1] + "…"


@contextmanager
def one_sentence_errors() -> Iterator[None]:
    """Converts exceptions in the block to click errors, which print one line and no traceback."""
    try:
        yield
    except (click.ClickException, click.Abort, click.exceptions.Exit):
        raise
    except KeyboardInterrupt as error:
        raise click.exceptions.Exit(EXIT_INTERRUPTED) from error
    except OSError as error:
        if error.errno == errno.EPIPE:
            raise
        raise CommandError(_os_error(error)) from error
    except MemoryError as error:
        raise CommandError("out of memory; select fewer rows, or write to a file") from error
    except Exception as error:
        raise CommandError(_sentence(error)) from error


def _sentence(error: Exception) -> str:
    """Returns an error's message, and adds the query id if the server logged the error."""
    # Imported late: these load gRPC, which would slow down --help and the prompt.
    from alder.errors import AlderError
    from alder.runtime.logs.queries import level_of

    if not isinstance(error, AlderError):
        logger.debug("internal error", exc_info=error)
        return f"internal error, please report it: {type(error).__name__}: {error}"
    query_id = error.metadata.get("query_id")
    is_logged = query_id and level_of(error) > logging.DEBUG and query_id not in error.message
    return f"{error.message} (query {query_id})" if is_logged else error.message


def _os_error(error: OSError) -> str:
    reason = error.strerror or str(error) or type(error).__name__
    return f"{error.filename}: {reason}" if error.filename else reason
