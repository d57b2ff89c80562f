"""A subscriber that accumulates its batches, as a program would."""

import threading

from reference import same_rows
from waiting import eventually

from alder.client import Token


class Subscriber(threading.Thread):
    """Reads a subscription in the background. ``states`` has the rows after each batch."""

    def __init__(self, connection, sql, **options):
        super().__init__(daemon=True)
        self.sql, self.states, self.snapshots, self.error = sql, [], 0, None
        self._connection = connection
        self._subscription = connection.subscribe(sql, **options)
        self.start()

    def run(self):
        rows = {}
        try:
            for batch in self._subscription:
                if batch.snapshot:
                    rows, self.snapshots = {}, self.snapshots + 1
                for row in batch.removed:
                    rows[repr(row)].pop()
                for row in batch.added:
                    rows.setdefault(repr(row), []).append(row)
                self.states.append((batch.position, [row for own in rows.values() for row in own]))
        except Exception as error:  # noqa: BLE001
            self.error = error

    def wait_for(self, token):
        """Waits until the subscriber has the result at the token, after which nothing follows."""
        expected = self._connection.execute(self.sql, min_positions=token).fetchall()

        def is_current():
            assert self.error is None, f"{self.sql}: {self.error!r}"
            if not self.states:
                return False
            position, rows = self.states[-1]
            if same_rows(rows, expected, ordered=False):
                return True
            reached = Token.from_text(position)
            assert reached | token != reached, f"{self.sql}: {rows!s:.300} != {expected!s:.300}"
            return False

        eventually(is_current, self.sql)

    def close(self):
        self._subscription.close()
        self.join()

    def check_each_position(self):
        assert self.error is None, f"{self.sql}: {self.error!r}"
        for position, rows in dict(self.states).items():
            expected = self._connection.execute(self.sql, as_of=position).fetchall()
            assert same_rows(rows, expected, ordered=False), (self.sql, position)
