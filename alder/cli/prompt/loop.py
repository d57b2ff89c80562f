"""The input loop of the interactive prompt.

Importing the client library is the slowest part of startup, so a background thread imports the
library while the user types the first statement.
"""

import asyncio
import signal
import sys
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click
from prompt_toolkit import PromptSession
from prompt_toolkit.application import get_app, run_in_terminal
from prompt_toolkit.completion import CompleteEvent, Completer, Completion
from prompt_toolkit.document import Document
from prompt_toolkit.filters import is_searching
from prompt_toolkit.formatted_text import StyleAndTextTuples, split_lines
from prompt_toolkit.key_binding import KeyBindings, KeyPressEvent
from prompt_toolkit.lexers import Lexer

from alder import __version__
from alder.cli.errors import EXIT_INTERRUPTED, CommandError, one_sentence_errors
from alder.cli.prompt.history import PrivateHistory
from alder.cli.prompt.language import highlighted, is_complete
from alder.cli.results.choices import Choices

if TYPE_CHECKING:
    from alder.cli.prompt.session import Session

CLEANUP_S_MAX: Final = 120
"""How long cleanup after SIGTERM or SIGHUP may take before the process is killed.

The limit is needed because a signal can interrupt code that holds a lock, which deadlocks cleanup.
"""


def run_prompt(server: str | None, choices: Choices, history: Path) -> None:
    """Runs the prompt until the user exits."""
    click.echo(f"Alder {__version__}. Statements end with ;  Tab completes, \\? helps, \\q leaves.")
    with exiting_on_signals(), ThreadPoolExecutor(1, "client") as thread, suppress(EOFError):
        _Prompt(server, choices, thread).run(history)


@contextmanager
def exiting_on_signals() -> Iterator[None]:
    """Turns SIGTERM and SIGHUP (a closed terminal) into SystemExit, so that cleanup code runs."""

    def leave(number: int, _: object) -> None:
        for one in before:
            signal.signal(one, signal.SIG_IGN)
        if hasattr(signal, "alarm"):  # Windows has neither this nor SIGHUP.
            signal.alarm(CLEANUP_S_MAX)  # SIGALRM has no handler, so it ends the process.
        sys.exit(128 + number)

    signals = {signal.SIGTERM, getattr(signal, "SIGHUP", signal.SIGTERM)}
    before = {one: signal.signal(one, leave) for one in signals}
    try:
        yield
    finally:
        for one, handler in before.items():
            signal.signal(one, handler)


class _Prompt(Completer):
    def __init__(self, server: str | None, choices: Choices, thread: ThreadPoolExecutor) -> None:
        self._server = server
        self._choices = choices
        self._thread = thread

    def run(self, history: Path) -> None:
        reader = _reader(history, self)

        def begin() -> None:
            reader.app.create_background_task(self._check_server())

        reader.app.pre_run_callables.append(begin)
        draft = ""
        try:
            while True:
                with suppress(KeyboardInterrupt):
                    default, draft = draft, ""
                    draft = self._run_input(reader.prompt(default=default))
        finally:
            self._session.result().connection.close()

    def get_completions(
        self, document: Document, complete_event: CompleteEvent
    ) -> Iterable[Completion]:
        return () if self._session.exception() else self._session.result().completions(document)

    @cached_property
    def _session(self) -> "Future[Session]":
        def load() -> "Session":
            from alder.cli.prompt.session import Session

            return Session(self._server, self._choices)

        return self._thread.submit(load)

    async def _check_server(self) -> None:
        """Prints an error above the prompt if the server is unreachable or rejects the user."""
        loading = self._session

        def check() -> None:
            with one_sentence_errors():
                loading.result().connection.collections()

        try:
            await asyncio.wrap_future(self._thread.submit(check))
        except CommandError as error:
            if loading.exception():
                # A malformed address or unusable credentials: no statement could ever run.
                get_app().exit(exception=error)
            else:
                await run_in_terminal(error.show)

    def _run_input(self, text: str) -> str:
        """Runs the input and prints any error. Returns the initial text for the next prompt."""
        session = self._session.result()
        try:
            with one_sentence_errors():
                session.run(text)
        except click.ClickException as error:
            CommandError(error.message).show()
        except BrokenPipeError:
            CommandError("the output pipe was closed by its reader").show()
        except click.exceptions.Exit as ended:
            if ended.exit_code != EXIT_INTERRUPTED:
                raise
            click.echo("\rcancelled", err=True)
        draft, session.draft = session.draft, ""
        return draft


def _reader(history: Path, completer: Completer) -> PromptSession[str]:
    keys = KeyBindings()
    keys.add("enter", filter=~is_searching)(_enter)
    return PromptSession(
        [("bold", "alder> ")],
        multiline=True,
        prompt_continuation="  ...> ",
        lexer=_Highlighter(),
        include_default_pygments_style=False,
        history=PrivateHistory(history),
        completer=completer,
        complete_while_typing=False,
        complete_in_thread=True,
        enable_suspend=True,
        key_bindings=keys,
    )


def _enter(event: KeyPressEvent) -> None:
    buffer = event.current_buffer
    if buffer.complete_state and buffer.complete_state.current_completion:
        buffer.complete_state = None
    elif is_complete(buffer.text):
        buffer.validate_and_handle()
    else:
        buffer.newline(copy_margin=False)


class _Highlighter(Lexer):
    def lex_document(self, document: Document) -> Callable[[int], StyleAndTextTuples]:
        return list(split_lines(highlighted(document.text))).__getitem__
