"""Four clients that write at once, and a search for a serial order that explains the outcome.

Each UPDATE adds its number to the trail of its rows, which an append begins with its own.
Where clients can't know whether a statement has committed, both are tried.
"""

import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial

from waiting import eventually

import alder

CLIENTS = 4
IDS = 6
CALM_WRITES = 10


@dataclass
class Write:
    kind: str
    number: int
    a: int
    b: int
    begun: float = 0.0
    ended: float = float("inf")
    count: int | None = None
    outcome: str = "unknown"

    def sql(self):
        trail = f"trail = trail || ' {self.number}'"
        other = f"(SELECT coalesce(sum(n), 0) % 7 + 1 FROM t WHERE id = {self.a})"
        return {
            "increment": f"UPDATE t SET n = n + 1, {trail} WHERE id = {self.a}",
            "transfer": f"UPDATE t SET n = n + if(id = {self.a}, -1, 1) * {other}, {trail} "
            f"WHERE id IN ({self.a}, {self.b})",
            "delete": f"DELETE FROM t WHERE id = {self.a} AND n % 2 = 0",
        }[self.kind]

    def applied(self, rows, keyed):
        """The rows afterwards, and the count that the statement reports."""
        if self.kind == "append":
            kept = [row for row in rows if not (keyed and row[0] == self.a)]
            return (*kept, (self.a, 100 + self.number, str(self.number))), None
        if self.kind == "delete":
            kept = [row for row in rows if row[0] != self.a or row[1] % 2]
            return tuple(kept), len(rows) - len(kept)
        steps = {self.a: 1}
        if self.kind == "transfer":
            total = sum(n for key, n, _ in rows if key == self.a)
            amount = (abs(total) % 7) * (-1 if total < 0 else 1) + 1
            steps = {self.a: -amount, self.b: amount}
        changed = [
            (key, n + steps[key], f"{trail} {self.number}") if key in steps else (key, n, trail)
            for key, n, trail in rows
        ]
        return tuple(changed), sum(row[0] in steps for row in rows)


def run_history(targets, name, keyed, writes_each, seed, disturb=None):
    """Runs the writes, and asserts that they are serializable.

    ``disturb`` is called whenever some more writes have succeeded, however slow the machine is.
    """
    first = tuple((key, 100, "0") for key in range(IDS))
    with alder.connect(targets[0]) as connection:
        options = "shards = 2, partitions = 2" + ", key = 'id'" * keyed
        connection.execute(
            f"CREATE TABLE {name} WITH ({options}) AS "
            f"SELECT range id, 100::BIGINT n, '0' trail FROM range({IDS})"
        )
    done, succeeded = threading.Event(), []

    def disturb_repeatedly():
        while disturb and not done.is_set():
            due = len(succeeded) + CALM_WRITES
            while len(succeeded) < due:
                if done.wait(0.02):
                    return
            disturb()

    with ThreadPoolExecutor(CLIENTS + 1) as threads:
        disturbing = threads.submit(disturb_repeatedly)
        try:
            clients = [
                threads.submit(
                    _client, targets[n % len(targets)], name, n, writes_each, seed, succeeded
                )
                for n in range(CLIENTS)
            ]
            writes = [write for client in clients for write in client.result()]
        finally:
            done.set()
        disturbing.result()
    with alder.connect(targets[0]) as connection:

        def rows():
            end = connection.log_end(name)
            return connection.execute(f"SELECT id, n, trail FROM {name}", min_positions=end)

        last = tuple(sorted(eventually(lambda: [rows().fetchall()], "the rows", alder.Error)[0]))
    assert has_serial_order(writes, first, last, keyed), (writes, last)
    return writes


def _client(target, name, client, count, seed, succeeded):
    rng, writes = random.Random(f"{seed} {client}"), []
    with alder.connect(target) as connection:
        for number in range(1 + client * count, 1 + (client + 1) * count):
            kind = rng.choice(
                ["increment", "increment", "transfer", "transfer", "delete", "append"]
            )
            write = Write(kind, number, *rng.sample(range(IDS), 2), time.monotonic())
            writes.append(write)
            try:
                if kind == "append":
                    document = {"id": write.a, "n": 100 + number, "trail": str(number)}
                    connection.append(name, [document], partition=rng.randrange(2))
                else:
                    sql = write.sql().replace(" t ", f" {name} ")
                    write.count = connection.execute(sql, timeout_s=30).fetchone()[0]
                write.outcome, write.ended = "done", time.monotonic()
                succeeded.append(write)
            except alder.Error as error:
                if error.reason.name == "CONFLICT":
                    write.outcome = "refused"
                probe = f"EXPLAIN UPDATE {name} SET n = 0"  # It needs every kind of node.
                eventually(partial(connection.execute, probe), "the cluster", alder.Error)
    return writes


def has_serial_order(writes, first, last, keyed):
    """Searches the orders in which each write follows those that had ended before it began."""
    writes = sorted((one for one in writes if one.outcome != "refused"), key=lambda one: one.begun)
    trails = {trail.split()[0]: f"{trail} " for *_, trail in last if trail.split()[0] != "0"}
    start = frozenset(range(len(writes))), first
    seen, waiting = {start}, [start]
    while waiting:
        left, rows = waiting.pop()
        if rows == last and all(writes[at].outcome == "unknown" for at in left):
            return True
        limit = min((writes[at].ended for at in left), default=0)
        for at in sorted(left, key=lambda at: writes[at].ended, reverse=True):
            if writes[at].begun > limit:
                continue
            after, count = writes[at].applied(rows, keyed)
            # A row that is there at the end must be on the way to its last trail.
            is_possible = writes[at].count in (None, count) and all(
                trails.get(trail.split()[0], f"{trail} ").startswith(f"{trail} ")
                for *_, trail in after
            )
            state = left - {at}, tuple(sorted(after))
            if is_possible and state not in seen:
                seen.add(state)
                waiting.append(state)
    return False
