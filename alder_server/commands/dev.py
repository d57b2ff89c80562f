"""``alder dev``: loads files into a temporary server and opens a SQL prompt and web console."""

import os
import re
import shlex
import unicodedata
from collections.abc import Sequence
from contextlib import ExitStack
from itertools import count
from pathlib import Path
from typing import Final

import click

from alder.catalog.read_options import ReadOptions
from alder.cli.commands.sql import script_of
from alder.cli.errors import CommandError
from alder.cli.options import time_options
from alder.cli.prompt.catalog import spelled
from alder.cli.prompt.loop import exiting_on_signals, run_prompt
from alder.cli.results.choices import Choices
from alder.cli.results.running import run_script
from alder.client import connect
from alder.system.terminal import one_line
from alder_server.commands.ingest import WAIT_S, create_for, send_files
from alder_server.ingest.document_input import DocumentInput
from alder_server.ingest.event_times import TimeCheck, TimeOptions
from alder_server.ingest.file_options import file_options
from alder_server.serve.demo_stream import DEMO_COLLECTION, DEMO_INBOX, demo_stream
from alder_server.serve.temporary_server import temporary_server

_STEM_LENGTH_MAX: Final = 55


@click.command()
@click.argument("files", nargs=-1, metavar="FILE...", type=click.Path(exists=True, dir_okay=False))
@click.option("--into", metavar="NAME", help="Put all FILEs into one collection.")
@click.option(
    "--keep",
    metavar="DIR",
    type=click.Path(file_okay=False, path_type=Path),
    help="Keep the data in this new directory, for `alder serve --data DIR`.",
)
@click.option("--demo", is_flag=True, help="Generate live service logs in the collection `events`.")
@time_options("found in each FILE")
@file_options
def dev(
    files: tuple[str, ...],
    into: str | None,
    keep: Path | None,
    demo: bool,
    time_path: str | None,
    time_zone: str | None,
    options: ReadOptions,
) -> None:
    """Load each FILE into a collection named after it, and open a SQL prompt and a web page.

    Files are read the same way as by `alder ingest`. A temporary server listens on free local
    ports. When you exit, the server stops, and its data is deleted unless you give --keep. If SQL
    is piped to stdin, that SQL runs and no prompt opens.
    """
    again = f"`alder serve --data {shlex.quote(str(keep))}`"
    if keep is not None and keep.exists() and any(keep.iterdir()):
        raise CommandError(f"{keep} is not empty; choose a new directory, or open it with {again}")
    script = script_of()
    inputs = [DocumentInput(file, options) for file in files]
    names = zip(collection_names(files), inputs, strict=True)
    collections = {into: inputs} if into else {name: [one] for name, one in names}
    if demo and (taken := {DEMO_COLLECTION, DEMO_INBOX} & collections.keys()):
        raise click.UsageError(
            f"--demo uses the collection {min(taken)}; choose another name with --into"
        )
    _clear_client_credentials()
    _say("starting a server ...")
    with exiting_on_signals(), temporary_server(keep, demo) as server, ExitStack() as stack:
        _load(
            server.address,
            collections,
            TimeOptions(time_path, time_zone),
            keep_going=script is None,
        )
        if demo:
            _say(f"generating live service logs in {DEMO_COLLECTION} ...")
            stack.enter_context(demo_stream(server.address))
        if script is not None:
            run_script(server.address, script, Choices())
            return
        fate = f"kept for {again}" if keep else "removed on exit"
        _say(f"server: {server.address}, data {fate}")
        _say(f"web page: {server.page_url}")
        if demo:
            _say(f"explore: {server.page_url}/#explore?table={DEMO_COLLECTION}")
            _say(f"webhook for alerts: {server.page_url}/v1/collections/{DEMO_INBOX}/documents")
            _say(f"try: SELECT service, level, count(*) FROM {DEMO_COLLECTION} GROUP BY ALL;")
        elif collections:
            _say(f"try: SELECT * FROM {spelled(next(iter(collections)))} LIMIT 10;")
        else:
            # A program that drives the prompt expects an empty server, and can't answer a question.
            _say("no data yet: for a generated live stream to explore, run `alder dev --demo`")
        run_prompt(server.address, Choices(), server.directory / "history")


def collection_names(files: Sequence[str]) -> list[str]:
    """Derives a valid, unique collection name from each file name."""
    names: dict[str, None] = {}
    for file in files:
        stem = Path(re.sub(r"\.(gz|zst|zstd|bz2|xz|lz4|snappy|deflate)$", "", file.casefold())).stem
        plain = unicodedata.normalize("NFKD", stem).encode("ascii", "ignore").decode().lower()
        name = "_".join(re.findall("[a-z0-9]+", plain))[:_STEM_LENGTH_MAX] or "data"
        name = "t_" * name[0].isdigit() + name
        numbered = (f"{name}_{number}" if number > 1 else name for number in count(1))
        names[next(one for one in numbered if one not in names)] = None
    return list(names)


def _clear_client_credentials() -> None:
    """Removes the user's access token and TLS settings from this process's environment.

    These settings are meant for other servers, not for the temporary server.
    """
    for name in list(os.environ):
        if name.startswith(("ALDER_TOKEN", "ALDER_TLS_")):
            del os.environ[name]


def _load(
    address: str, collections: dict[str, list[DocumentInput]], time: TimeOptions, keep_going: bool
) -> None:
    """Creates the collections and loads their files.

    With ``keep_going``, a damaged file is reported but does not stop the load. An interactive user
    can judge whether the remaining data is useful.
    """
    with connect(address) as connection:
        for name, inputs in collections.items():
            try:
                times = TimeCheck(create_for(connection, name, time, inputs[0]))
                send_files(connection, name, inputs, WAIT_S, resumable=False, times=times)
            except CommandError as error:
                if not keep_going:
                    raise
                error.show()


def _say(line: str) -> None:
    click.echo(one_line(line), err=True)
