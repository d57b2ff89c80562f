"""Every generated form of a selective query returns DuckDB's rows, on both protocols.

The forms are those of the benchmark `query-forms`. The events are in several segments and a live
tail. ``--seed`` generates other events and forms.
"""

import json
import random
from contextlib import closing

import psycopg
import pytest
import volume
from listening_server import listening
from waiting import eventually

from alder.client import Error
from alder_server.serve.standalone import StandaloneSettings
from bench.generators import visits
from bench.harness import form_clients
from bench.harness.form_clients import PROTOCOLS, Calls, Clients, Reference
from bench.queries import forms
from leaf.settings import LeafSettings

SEGMENT_ROWS, SEGMENTS, TAIL_ROWS = 1_500, 4, 600
SIZE = visits.Size(SEGMENT_ROWS * SEGMENTS + TAIL_ROWS, tenants=3)
STRINGS = (
    "",
    'a "b" \\ /',
    "line\nbreak\t\x01",
    "größe",
    "日本語 7",
    "😀",
    "\u2028",
    "50%_",
    "null",
)
FLOATS = (0.1, 1 / 3, 1e-7, 1.5e21, 12.0, 12, 0, 123456789.125)
REQUIRED = ("id", "ts")
"""These fields stay as they are: ``id`` breaks ties, and DuckDB casts ``ts``."""


def awkward(rng, value, key=""):
    """The value, with a few of its parts missing, null, empty, reordered or hard to print."""
    chance = rng.random()
    if key and chance < 0.04:
        return None
    if isinstance(value, dict):
        members = [(name, awkward(rng, one, name)) for name, one in value.items()]
        members = [member for member in members if rng.random() > 0.04]
        if key and rng.random() < 0.1:
            members.append((rng.choice(['odd "key"', "schlüssel"]), rng.choice([{}, [], 1, "x"])))
        if rng.random() < 0.3:
            rng.shuffle(members)
        return {} if key and chance < 0.08 else dict(members)
    if isinstance(value, list):
        return [] if chance < 0.12 else [awkward(rng, one, f"{key}[]") for one in value]
    if isinstance(value, float) and chance < 0.3:
        return rng.choice(FLOATS)
    if isinstance(value, str) and chance < 0.15:
        return rng.choice(STRINGS)
    return value


def event_line(rng, number, is_awkward):
    event = visits.event(rng, number, SIZE)
    if not is_awkward:
        return json.dumps(event, separators=(",", ":")).encode()
    event = awkward(rng, event) | {name: event[name] for name in REQUIRED}
    separators = rng.choice([(",", ":"), (", ", ": ")])
    return json.dumps(event, ensure_ascii=rng.random() < 0.5, separators=separators).encode()


def load(admin, lines, shards):
    admin.execute(f"CREATE TABLE {forms.EVENTS} (id bigint) WITH (shards = {shards})")
    for first in range(0, len(lines), SEGMENT_ROWS):
        token = admin.append(forms.EVENTS, lines[first : first + SEGMENT_ROWS])
        admin.execute(f"SELECT count(*) FROM {forms.EVENTS}", min_positions=token).fetchall()
        eventually(lambda: max(tail_rows(admin)) < SEGMENT_ROWS // shards, "sealed segments")
    assert sum(tail_rows(admin)) > 0
    assert all(shard.segments > 1 for shard in admin.status().shards(forms.EVENTS))


def tail_rows(admin):
    return [shard.tail_rows for shard in admin.status().shards(forms.EVENTS)]


def differences(clients, reference, calls, form, tenant):
    """Runs a form repeatedly, because later runs take their plans from caches."""
    for protocol in PROTOCOLS:
        for other in (0, 1, 0)[: int(volume.size(2, 3))]:
            call = calls.draw(form, (tenant + other) % SIZE.tenants)
            try:
                difference = reference.difference(call, clients.run(protocol, call))
            except (Error, psycopg.Error) as error:
                difference = f"{call.sql()} failed: {error}"
            if difference:
                yield f"{form.name} ({form.describe()}), {protocol}: {difference}"
                return


@pytest.mark.parametrize("round_number", range(int(volume.size(1, 12))))
def test_forms_return_the_rows_of_duckdb(tmp_path, request, round_number):
    seed = (request.config.getoption("--seed") or 0) + round_number
    rng, shards = random.Random(seed), 1 + seed % 2
    # The first segment has only regular events, since a leaf may store those in another way.
    lines = [event_line(rng, n, is_awkward=n >= SEGMENT_ROWS) for n in range(SIZE.events)]
    (path := tmp_path / "events.jsonl").write_bytes(b"\n".join(lines))
    generated = forms.generate(seed, int(volume.size(30, 150)))
    all_forms = [
        forms.base_form(),
        *forms.single_changes(seed)[:: int(volume.size(3, 1))],
        *generated,
    ]
    leaf = LeafSettings(seal_rows=SEGMENT_ROWS // shards, merge_factor=0, seal_age_s=1e6)
    with (
        listening(
            tmp_path, auth=True, http=False, settings=StandaloneSettings(leaf=leaf)
        ) as server,
        server.connect() as admin,
        closing(Clients(admin, server.connect, server.pg_port)) as clients,
        closing(Reference(path)) as reference,
    ):
        load(admin, lines, shards)
        form_clients.define(admin, all_forms)
        calls = Calls(SIZE, seed)
        wrong = [
            difference
            for number, form in enumerate(all_forms)
            for difference in differences(clients, reference, calls, form, number)
        ]
        # Equal results prove little if they are empty.
        assert len(reference.run(calls.draw(forms.base_form(), 0)).rows) > 5
    if wrong:
        pytest.fail("\n".join([f"--seed {seed}: {len(wrong)} differ", *wrong[:25]]), pytrace=False)
