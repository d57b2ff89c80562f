"""Checks newly added sources, so that the user notices a misspelt topic or host at once."""

import time
from collections.abc import Container
from contextlib import suppress
from typing import Final

import click

from alder.catalog.file_url import FileUrl
from alder.catalog.model import Collection
from alder.catalog.read_options import ReadOptions
from alder.catalog.source_kinds import is_file_url
from alder.client import Connection
from alder.errors import AlderError

WAIT_S_MAX: Final = 3.0
POLL_S: Final = 0.1


def checked_url(url: str) -> str:
    """Returns a source URL unchanged. Raises AlderError if a file URL has invalid options."""
    if is_file_url(url):
        ReadOptions.parse(FileUrl.parse(url).options)
    return url


def warn_of_unreadable(
    connection: Connection, collection: Collection, urls: Container[str]
) -> None:
    """Warns about newly added live sources that the tailers can't read within a few seconds."""
    added = (one for one in collection.sources if one.url in urls)
    waiting = {one.name for one in added if one.kind.is_stream or one.kind.is_connector}
    deadline = time.monotonic() + WAIT_S_MAX
    # The sources are already added, so a failed status request is not an error.
    with suppress(AlderError):
        while waiting and time.monotonic() < deadline:
            time.sleep(POLL_S)
            state = connection.status(timeout_s=WAIT_S_MAX)
            sources = state.catalog.collections.get(collection.name, collection).sources
            waiting -= {one.found_by or one.name for one in sources if one.partitions}
            for one in state.progress():
                if one.collection != collection.name or one.source not in waiting:
                    continue
                if one.error:
                    click.echo(f"warning: {one.source}: {one.error}", err=True)
                if one.error or one.backlog_bytes is not None:
                    waiting.remove(one.source)
    for name in sorted(waiting):
        click.echo(f"warning: {name}: it has not responded yet; see `alder status`", err=True)
