"""Eight clients move money between two collections while processes are killed.

Each transfer marks the two accounts that it writes, and notes in a ledger which marks it has read,
also on a third account. So the ledger gives the order of each account's versions, and with that the
graph of dependencies between transfers and readers. A history is serializable if that has no cycle.
"""

import random
import threading
import time
import tomllib
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from graphlib import CycleError, TopologicalSorter
from itertools import count

import pytest
import volume
from deployment import cluster, node, standalone
from jvm import free_port
from waiting import eventually

import alder

CLIENTS = 8
ACCOUNTS = [(table, number) for table in ("checking", "savings") for number in range(6)]
BALANCE = 100
TOTAL = BALANCE * len(ACCOUNTS)
INITIAL = "initial"
EVERYTHING = (
    "SELECT 'checking', id, balance, mark FROM checking {0} UNION ALL "
    "SELECT 'savings', id, balance, mark FROM savings {0}"
)


def check_serializable(reads, writes):
    """``reads``: by transaction, the mark that it saw in each account. ``writes``: its accounts.

    Raises AssertionError for a lost or dirty write, and CycleError for any other anomaly.
    """
    overwritten_by = {}
    for name, accounts in writes.items():
        for account in accounts:
            assert overwritten_by.setdefault((account, reads[name][account]), name) == name
    order = TopologicalSorter()
    for name, seen in reads.items():
        for account, mark in seen.items():
            assert mark == INITIAL or account in writes.get(mark, ())
            order.add(name, mark)
            if (later := overwritten_by.get((account, mark), name)) != name:
                order.add(later, name)
    order.prepare()


def transfer(connection, generator, name, isolation):
    source, target = generator.choice(ACCOUNTS[:6]), generator.choice(ACCOUNTS[6:])
    watched = generator.choice(ACCOUNTS) if isolation == "serializable" else source
    amount, seen = generator.randrange(-9, 10), {}
    with connection.transaction(isolation):
        for table, number in dict.fromkeys([source, target, watched]):
            sql = f"SELECT balance, mark FROM {table} WHERE id = ?"
            [seen[table, number]] = connection.execute(sql, [number]).fetchall()
        for (table, number), change in ((source, -amount), (target, amount)):
            sql = f"UPDATE {table} SET balance = ?, mark = ? WHERE id = ?"
            connection.execute(sql, [seen[table, number][0] + change, name, number])
        connection.cursor().executemany(
            "INSERT INTO ledger VALUES (?, ?, ?, ?, ?)",
            [(name, *at, mark, at in (source, target)) for at, (_, mark) in seen.items()],
        )


class Run:
    def __init__(self, targets, isolation):
        self.targets, self.isolation = targets, isolation
        self.acknowledged, self.refused, self.cuts = [], [], []
        self.has_ended = threading.Event()

    def write(self, client):
        generator = random.Random(client)
        with alder.connect(self.targets[client % len(self.targets)], timeout_s=20) as connection:
            for name in (f"{client}-{number}" for number in count()):
                if self.has_ended.is_set():
                    return
                try:
                    transfer(connection, generator, name, self.isolation)
                    self.acknowledged.append(name)
                except alder.Error as error:
                    if "outcome" not in error.metadata:
                        self.refused.append(name)
                    self.has_ended.wait(generator.uniform(0, 0.2))

    def read(self, target):
        """Reads the newest cut and, in turns, one of the past."""
        with alder.connect(target, timeout_s=20) as connection:
            for number in count():
                if self.has_ended.wait(0.02):
                    return
                moment = time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(time.time() - 1))
                past = f"AS OF TIMESTAMP '{moment}.{random.randrange(10**6):06}'"
                is_past = number % 2 and len(self.acknowledged) > 10
                with suppress(alder.OperationalError):
                    rows = connection.execute(EVERYTHING.format(past if is_past else "")).fetchall()
                    self.cuts += [rows] if rows or not is_past else []

    def await_transfers(self, more):
        wanted = len(self.acknowledged) + more
        eventually(lambda: len(self.acknowledged) >= wanted, "more transfers")


def create_accounts(connection):
    with connection.transaction():
        # One has a key and one has none, because their rows are replaced in different ways.
        for table, key in (("checking", "PRIMARY KEY"), ("savings", "")):
            columns = f"id int {key}, balance int, mark text"
            connection.execute(
                f"CREATE TABLE {table} ({columns}) WITH (shards = 3, partitions = 2)"
            )
        connection.execute("CREATE TABLE ledger (name text, t text, id int, mark text, wrote bool)")
    with connection.transaction() as filling:
        for table, number in ACCOUNTS:
            connection.execute(f"INSERT INTO {table} VALUES (?, ?, ?)", [number, BALANCE, INITIAL])
    return filling.positions


def check_history(connection, run):
    with connection.transaction("serializable"):
        ledger = connection.execute("FROM ledger").fetchall()
        run.cuts.append(connection.execute(EVERYTHING.format("")).fetchall())
    reads, writes = {}, {}
    for name, table, number, mark, wrote in ledger:
        assert (table, number) not in reads.setdefault(name, {}), f"{name} is stored twice"
        reads[name][table, number] = mark
        writes.setdefault(name, set()).update([(table, number)] * wrote)
    assert set(run.acknowledged) <= writes.keys()
    assert not writes.keys() & set(run.refused)
    assert {len(accounts) for accounts in writes.values()} == {2}
    for rows in run.cuts:
        assert sorted(row[:2] for row in rows) == ACCOUNTS
        assert sum(balance for _, _, balance, _ in rows) == TOTAL
    # The last cut has every transfer, so nothing may have overwritten what it saw.
    last = {(table, number): mark for table, number, _, mark in run.cuts[-1]}
    assert not any(reads[name][at] == last[at] for name in writes for at in writes[name])
    for number, rows in enumerate(run.cuts):
        reads[f"reader {number}"] = {(table, key): mark for table, key, _, mark in rows}
    check_serializable(reads, writes)


def transfers_under_kills(deployment, targets, isolation, kills):
    run = Run(targets, isolation)
    try:
        deployment.start()
        with deployment.connect() as connection:
            filled = create_accounts(connection)
        for target in targets:
            with alder.connect(target) as connection:
                connection.execute(EVERYTHING.format(""), min_positions=filled).fetchall()
        with ThreadPoolExecutor(CLIENTS + len(targets)) as threads:
            working = [threads.submit(run.write, client) for client in range(CLIENTS)]
            working += [threads.submit(run.read, target) for target in targets]
            try:
                for kill in kills:
                    run.await_transfers(volume.size(8, 40))
                    kill()
                run.await_transfers(8)
            finally:
                run.has_ended.set()
            for work in working:
                work.result()
        with deployment.connect() as connection:
            check_history(connection, run)
    finally:
        for process in deployment.processes.values():
            process.kill()
    assert len(run.cuts) > len(kills)


@pytest.mark.parametrize("isolation", ["repeatable read", "serializable"])
def test_on_one_server(tmp_path, isolation):
    deployment = standalone(tmp_path, {}, leaves=2, query_processes=2)
    generator = random.Random(isolation)

    def kill_child():
        generator.choice(deployment.processes["serve"].family()[1:]).kill()

    kills = [kill_child] * 4 + [lambda: deployment.restart("serve")] * 2
    generator.shuffle(kills)
    transfers_under_kills(deployment, [deployment.target], isolation, kills)


@pytest.mark.parametrize("isolation", ["repeatable read", "serializable"])
def test_in_a_cluster(tmp_path, isolation):
    deployment = cluster(tmp_path, {}, leaves=2, tailers=2)
    controller = tomllib.loads((tmp_path / "aggregator.toml").read_text())["controller"]
    second = f"127.0.0.1:{free_port()}"
    deployment.processes["second"] = node(tmp_path, "aggregator", "second", second, controller, {})
    names = random.Random(isolation).sample(sorted(deployment.processes), len(deployment.processes))
    kills = [lambda name=name: deployment.restart(name) for name in names]
    transfers_under_kills(deployment, [deployment.target, second], isolation, kills)


@pytest.mark.quick
def test_the_checker_notices_anomalies():
    both = {"x": INITIAL, "y": INITIAL}
    check_serializable({"a": both, "b": {"x": "a", "y": INITIAL}}, {"a": {"x"}, "b": {"y"}})
    with pytest.raises(AssertionError):  # A lost update.
        check_serializable({"a": both, "b": both}, {"a": {"x"}, "b": {"x"}})
    with pytest.raises(CycleError):  # Write skew.
        check_serializable({"a": both, "b": both}, {"a": {"x"}, "b": {"y"}})
    with pytest.raises(CycleError):  # Half of a commit.
        check_serializable({"a": both, "reader": {"x": "a", "y": INITIAL}}, {"a": {"x", "y"}})
