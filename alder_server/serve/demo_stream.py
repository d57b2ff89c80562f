"""Feeds the collection of ``alder dev --demo`` with generated events."""

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from alder.catalog.model import CollectionSettings
from alder.cli.errors import CommandError
from alder.client import Connection, Error, connect
from alder.errors import Reason
from alder_server.serve.demo_events import demo_events

DEMO_COLLECTION: Final = "events"
DEMO_INBOX: Final = "webhook_calls"
"""Alerts can send to this collection, so that people can try them without a receiver."""
_RETAIN_US: Final = 6 * 3600 * 1_000_000
_CATCH_UP_S_MAX: Final = 60
"""A longer pause, as on a suspended laptop, leaves a gap instead of causing a large load."""


@contextmanager
def demo_stream(address: str) -> Iterator[None]:
    """Creates the collection, waits until its history is visible, and appends until the exit."""
    start_s, stopped = int(time.time()), threading.Event()
    with connect(address) as connection:
        settings = CollectionSettings(retain_us=_RETAIN_US)
        connection.create_collection(DEMO_COLLECTION, time_path="time", settings=settings)
        connection.create_collection(DEMO_INBOX, shards=1, settings=settings)
        token = connection.append(DEMO_COLLECTION, demo_events(start_s))
        connection.execute(
            f"SELECT count(*) FROM {DEMO_COLLECTION}", min_positions=token
        ).fetchall()
        thread = threading.Thread(target=_feed, args=(connection, start_s, stopped), daemon=True)
        thread.start()
        try:
            yield
        finally:
            stopped.set()
            connection.close()  # Cancels an append that is waiting for the server.
            thread.join()


def _feed(connection: Connection, start_s: int, stopped: threading.Event) -> None:
    """Appends the events of each second once it is over, so that none lies in the future."""
    sent = 0
    try:
        while not stopped.wait(1 - time.time() % 1):
            if (now := int(time.time()) - start_s) > sent:
                seconds = range(max(sent, now - _CATCH_UP_S_MAX), now)
                connection.append(DEMO_COLLECTION, demo_events(start_s, seconds))
                sent = now
    except Error as error:
        # Dropping the collection is the way to stop the stream without quitting.
        if not stopped.is_set() and error.reason != Reason.UNKNOWN_COLLECTION:
            CommandError(f"the demo stream has stopped: {error.message}").show()
