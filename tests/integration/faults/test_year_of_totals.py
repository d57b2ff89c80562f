"""A year of events through a real server: its totals equal a model's, with 30 days of rows on disk.

The events include corrections, deletions, late events and redeliveries. The server is killed at
random moments, its shards are split and merged, and it is restored from a backup.
"""

import random
from collections import defaultdict
from dataclasses import dataclass, field
from datetime import timedelta

import pytest
from simulated_time import restore, succeed, timed_server
from waiting import eventually

STEP = timedelta(days=3)
OPEN = timedelta(days=29)
"""Until this age, a row is surely there to be corrected."""
CLOSED = timedelta(days=48)
"""A key that is this old and has not been sent since is surely folded."""
VIEW = """CREATE MATERIALIZED VIEW monthly WITH (retain = '7 years') AS
SELECT date_trunc('month', _time)::DATE AS month, customer,
       count(*) AS events, sum(units) AS units, max(units) AS most
FROM usage GROUP BY ALL"""


@dataclass
class Model:
    """The events that count, by id, and when each id was last sent."""

    chance: random.Random
    is_keyed: bool
    counted: dict = field(default_factory=dict)
    sent: dict = field(default_factory=dict)
    arrivals: list = field(default_factory=list)

    def totals(self):
        groups = defaultdict(list)
        for event in self.counted.values():
            groups[event["ts"].date().replace(day=1), event["customer"]].append(event["units"])
        return sorted((*key, len(units), sum(units), max(units)) for key, units in groups.items())

    def event(self, key, time):
        customer, units = self.chance.choice("abcde"), self.chance.randrange(1_000)
        return {"id": key, "ts": time, "customer": customer, "units": units}

    def new_events(self, now):
        """Most are recent, and some are later than the retention."""
        ages = [self.chance.choice([1, 1, 1, 1, 25, 200]) * self.chance.random() for _ in range(60)]
        first = len(self.sent)
        events = [self.event(first + n, now - timedelta(age)) for n, age in enumerate(ages)]
        self.counted |= {event["id"]: event for event in events}
        return events

    def repeated_events(self, now):
        """Redeliveries of any age, corrections of open keys, and vain ones of closed keys."""
        events = []
        for key in self.chance.sample(sorted(self.counted), min(len(self.counted), 25)):
            old = self.counted[key]
            moved = self.event(key, now - timedelta(self.chance.choice([0, 10, 90])))
            is_closed = now - max(old["ts"], self.sent.get(key, now)) > CLOSED
            if self.chance.random() < 0.5:
                events.append(old)
            elif now - old["ts"] < OPEN:
                events.append(moved)
                self.counted[key] = moved
            elif is_closed:
                events.append(moved)
        return events

    def note_sent(self, events, now):
        self.sent |= {event["id"]: now for event in events}
        self.arrivals.append((now, len(events)))

    def open_keys(self, now):
        young = [key for key, event in self.counted.items() if now - event["ts"] < OPEN]
        return self.chance.sample(young, min(len(young), 3))


def change_with_sql(connection, model, now):
    changed, *deleted = model.open_keys(now)
    ids = ", ".join(map(str, deleted))
    assert connection.execute(f"DELETE FROM usage WHERE id IN ({ids})").fetchone()[0] == 2
    connection.execute(f"UPDATE usage SET units = units + 1 WHERE id = {changed}")
    model.counted[changed] = model.counted[changed] | {"units": model.counted[changed]["units"] + 1}
    model.sent[changed] = now
    for key in deleted:
        del model.counted[key]


@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.parametrize(("seed", "is_keyed"), [(1, True), (2, False)])
def test_a_year_of_totals_equals_the_model(tmp_path, seed, is_keyed):
    settings = {"seal_rows": 100, "seal_age_s": 0.3, "merge_rest_s": 0.2, "archive_tombstones": 16}
    server = timed_server(tmp_path, settings | {"archive_wait_s": 0.1}, leaves=2)
    deployment, model = server.deployment, Model(random.Random(seed), is_keyed)
    kills = model.chance.sample(range(15, 120), 3)
    with deployment.running() as connection:
        options = "time = 'ts', retain = '30 days', history = '1 day', shards = 1, partitions = 2"
        connection.execute(f"CREATE TABLE usage WITH ({options}{", key = 'id'" * is_keyed})")
        connection.execute(VIEW)

        def check(**options):
            rows = connection.execute("FROM monthly ORDER BY ALL", **options).fetchall()
            assert rows == model.totals(), server.now

        def has_folded_recently():
            [(newest,)] = connection.execute("SELECT max(_time) FROM monthly_totals").fetchall()
            check()
            return newest and newest > server.now.replace(tzinfo=None) - OPEN - 4 * STEP

        for step in range(122):
            events = model.repeated_events(server.now) if is_keyed else []
            events += model.new_events(server.now)
            check(min_positions=connection.append("usage", events))
            model.note_sent(events, server.now)
            if step % 4 == 0:
                change_with_sql(connection, model, server.now)
            server.pass_time(days=STEP.days)
            server.wait_for_clock(connection, "usage")
            if step in kills:
                deployment.restart("serve")
            elif step == 40:
                succeed(deployment.alder("split", "usage/0", "--wait"))
                succeed(deployment.alder("split", "monthly_totals/0", "--wait"))
            elif step == 70:
                restore(deployment, tmp_path)
            elif step == 100:
                shards = sorted(
                    {f"usage/{one.shard}" for one in connection.status().shards("usage")}
                )
                succeed(deployment.alder("merge", *shards, "--wait"))
            eventually(has_folded_recently if step > 15 else lambda: not check(), "a fold")

        recent = sum(
            count for time, count in model.arrivals if server.now - time <= OPEN + 3 * STEP
        )

        def has_only_recent_rows():
            return (
                sum(one.rows_stored for one in connection.status().shards("usage")) <= recent * 1.5
            )

        eventually(has_only_recent_rows, "the removal of folded rows")
        [(oldest,)] = connection.execute("SELECT min(_time) FROM usage").fetchall()
        assert server.now.replace(tzinfo=None) - oldest <= timedelta(30)
        for name in ("usage", "monthly_totals"):
            succeed(deployment.alder("verify", name))
        succeed(deployment.alder("rebuild", "usage"))
        check()
