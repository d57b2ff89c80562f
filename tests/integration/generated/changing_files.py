"""Jobs that write, grow, overwrite, compact and redate files beside a stream, and their model."""

import csv
import io
import json
import os
import random
import time
from itertools import count

import pyarrow as pa
import pyarrow.parquet as pq
from waiting import eventually

from alder import Error
from alder.catalog.model import CollectionSettings

FIELDS = "id", "v", "n"
"""The key, the version, and a number that only this row has."""
KINDS = "no key", "key", "versions"
SUFFIXES = "jsonl", "csv", "parquet"


class Scenario:
    """``files`` has the rows of each file. ``send`` writes a row or a deletion to the stream."""

    def __init__(self, server, folder, seed, kind, choice, send=None, urls=()):
        self.server, self.folder, self.kind, self.choice = server, folder, kind, choice
        self.rng, self.numbers = random.Random(seed), count(1)
        self.name = f"files_{seed}_{kind.replace(' ', '_')}_{choice}"
        self.files, self.stream, self.deleted, self.kept = {}, [], set(), []
        self.seen, self.used_keys, self.floors = set(), set(), {}
        self.is_chosen, self.refusals, self.done = False, 0, []
        self.send = send or self._append
        settings = CollectionSettings(version_path="v" if kind == "versions" else "")
        with server.connect() as connection:
            connection.create_collection(
                self.name,
                key_path="" if kind == "no key" else "id",
                source_urls=[f"file://{folder}", *urls],
                settings=settings,
                shards=2,
            )

    def run(self, rounds):
        jobs = [self.write, self.write, self.grow, self.overwrite, self.compact, self.compact]
        jobs += [self.redate, self.remove, self.update, self.update, self.rename]
        for number in range(rounds):
            if number and self.rng.random() < 0.3:
                self.delete()
            for job in self.rng.choices(jobs, k=self.rng.randint(1, 4)):
                self.done.append(job.__name__)
                job() if self.files else self.write()
                self.pause()
            if self.rng.random() < 0.15:
                self.done.append("kill")
                self.server.restart("serve")
            self.check()

    def pause(self):
        time.sleep(self.rng.choice([0, 0, 0, 0.03, 0.3]))

    def new_rows(self):
        """Without versions, no two files have one key, because their order would decide."""
        rows = []
        for _ in range(self.rng.randint(1, 5)):
            key, number = self.rng.randrange(60), next(self.numbers)
            if self.kind == "key" and key in self.used_keys:
                key = 1_000 + number
            self.used_keys.add(key)
            # A deleted key keeps its version, unless its own file is replaced.
            version = self.floors.get(key, 0) + self.rng.randrange(1, 9) * 10_000 + number
            rows.append((key, version, number))
        return rows + rows[:1] * (self.kind == "no key" and self.rng.random() < 0.3)

    def new_path(self):
        return self.folder / f"{next(self.numbers)}.{self.rng.choice(SUFFIXES)}"

    def put(self, path, rows):
        self.files[path], unfinished = rows, path.with_name(".new")
        if path.suffix == ".parquet":
            pq.write_table(pa.table(list(zip(*rows, strict=True)), FIELDS), unfinished)
        else:
            unfinished.write_text(text_of(path, [FIELDS, *rows] if path.suffix == ".csv" else rows))
        os.utime(unfinished, (self.any_time(),) * 2)
        unfinished.rename(path)

    def any_time(self):
        return time.time() + self.rng.choice([0, 0, -9e7, 4e7])

    def any_file(self):
        return self.rng.choice(sorted(self.files))

    def write(self):
        self.put(self.new_path(), self.new_rows())

    def grow(self):
        path, rows = self.any_file(), self.new_rows()
        if path.suffix == ".parquet":
            return self.put(path, self.files[path] + rows)
        text = text_of(path, rows)
        middle = self.rng.randrange(len(text))
        with path.open("a") as file:
            file.write(text[:middle])
            file.flush()
            self.pause()
            assert set(self.rows() or ()) <= {*self.all_rows(), *rows}, "a half-written record"
            file.write(text[middle:])
        self.files[path] = self.files[path] + rows
        return None

    def lose(self, rows):
        """Takes rows away that queries have seen, so that a kept one is known to stay."""
        lost = [row for row in rows if row in self.seen and self.rng.random() < 0.6]
        lost = [row for row in rows if row in lost]
        self.kept += lost
        for key, version, _ in lost:
            self.floors[key] = max(self.floors.get(key, 0), version)
        return [row for row in rows if row not in lost]

    def overwrite(self):
        path, before = self.any_file(), len(self.kept)
        rows = self.lose(self.files[path]) + self.new_rows()
        for key, version, _ in self.kept[before:][: self.kind == "versions"]:
            rows.append((key, version - 5_000, next(self.numbers)))  # A rollback.
        self.rng.shuffle(rows)
        self.put(path, rows)

    def remove(self):
        path = self.any_file()
        if rows := self.lose(self.files[path]):
            return self.put(path, rows)
        del self.files[path]
        return path.unlink()

    def compact(self):
        inputs = self.rng.sample(sorted(self.files), min(len(self.files), self.rng.randint(1, 3)))
        rows = [row for path in inputs for row in self.files.pop(path)]
        self.rng.shuffle(rows)
        steps = [path.unlink for path in inputs]
        position = self.rng.randint(0, len(steps))
        steps.insert(position, lambda: self.put(self.new_path(), rows))
        for step in steps:
            step()
            self.pause()

    def rename(self):
        path = self.any_file()
        self.files[new := path.with_stem(str(next(self.numbers)))] = self.files.pop(path)
        path.rename(new)

    def redate(self):
        os.utime(self.any_file(), (self.any_time(),) * 2)

    def update(self):
        for key, version, number in self.new_rows():
            key %= 60
            row = key, self.floors.get(key, 0) + version, number
            is_deletion = self.kind != "no key" and self.rng.random() < 0.3
            self.stream.append((row, is_deletion))
            self.send(dict(zip(FIELDS, row, strict=True)), is_deletion)

    def _append(self, document, is_deletion):
        with self.server.connect() as connection:
            connection.append(self.name, [document | {"__deleted": is_deletion}])

    def delete(self):
        """Deletes a row of a file with SQL."""
        visible = sorted(set(self.expected()) - {row for row, _ in self.stream})
        if visible and self.kind != "versions":
            key, _, number = row = self.rng.choice(visible)
            self.done.append("delete")
            with self.server.connect() as connection:
                connection.execute(f"DELETE FROM {self.name} WHERE n = {number}")
            self.deleted.add(row if self.kind == "no key" else key)

    def all_rows(self):
        of_files = [row for rows in self.files.values() for row in rows]
        return [*of_files, *self.kept, *(row for row, _ in self.stream)]

    def expected(self):
        """What the sources have, with the rows that have left them if those are kept."""
        of_files = [row for rows in self.files.values() for row in rows]
        if self.is_chosen and self.choice == "keep":
            of_files += self.kept
        if self.kind == "no key":
            rows = [row for row in of_files if row not in self.deleted]
            return sorted(rows + [row for row, _ in self.stream])
        events = [(row, False) for row in of_files if row[0] not in self.deleted] + self.stream
        if self.kind == "versions":
            events.sort(key=lambda event: event[0][1])
        newest = {row[0]: (row, is_deletion) for row, is_deletion in events}
        return sorted(row for row, is_deletion in newest.values() if not is_deletion)

    def rows(self):
        """None if the query is refused until the user chooses."""
        try:
            with self.server.connect() as connection:
                return connection.execute(
                    f"SELECT id, v, n FROM {self.name} ORDER BY ALL"
                ).fetchall()
        except Error as error:
            if all(f"set file1 removed={one}`" in str(error) for one in ("keep", "delete")):
                assert not self.is_chosen
                return None
            if "unknown column" in str(error).lower() or "no column" in str(error):
                return []
            raise

    def check(self):
        """Waits until the collection has equalled the model for a few searches."""
        last = []

        def is_equal():
            last[:] = [self.rows()]
            if last[0] is None and self.kept:
                self.refusals += 1
                with self.server.connect() as connection:
                    connection.change_sources(self.name, removed=self.choice)
                self.is_chosen = True
            return last[0] == self.expected() and self._is_settled()

        try:
            eventually(
                lambda: is_equal() and not time.sleep(0.35) and is_equal(),
                "the model",
                Error,
            )
        except AssertionError as error:
            extra, lacking = (
                sorted(set(one or ()) - set(other or ()))
                for one, other in ((last[0], self.expected()), (self.expected(), last[0]))
            )
            raise AssertionError(f"{extra=}, {lacking=}, {last=} after {self.done}") from error
        if not self.is_chosen:
            self.kept.clear()  # Newer versions had replaced them, so no visible row has vanished.
        self.seen.update(self.all_rows())
        self.done.append("|")

    def _is_settled(self):
        with self.server.connect() as connection:
            collections = [one for one in connection.collections() if one.log_topic == self.name]
        return len(collections) == 1 and not collections[0].changing_sources


def text_of(path, rows):
    if path.suffix == ".jsonl":
        return "".join(json.dumps(dict(zip(FIELDS, row, strict=True))) + "\n" for row in rows)
    csv.writer(text := io.StringIO()).writerows(rows)
    return text.getvalue()
