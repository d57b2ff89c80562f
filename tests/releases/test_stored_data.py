"""Data that an earlier release stored opens whole, with the settings of its time.

Where an answer of a release was wrong and is right now, correct it in its `answers.json`, and say
in the commit why.
"""

from pathlib import Path

import pytest
from release_folder import (
    ANSWERS,
    CONFIG,
    FOLDERS,
    SEALS_AT_ONCE,
    SHARED,
    TOKEN,
    answers,
    append,
    await_sealed,
    catalog_of,
    formats_of_today,
    quarantines,
    read_answers,
    serving,
    unpack,
)

from alder.auth.model import Grant, Publisher, Right
from alder.client import Connection
from controller.election.encoding import decode_state

RELEASES = sorted(path.parent for path in FOLDERS.glob(f"*/{ANSWERS}"))
MERGED = 3
"""So many segments of a shard are merged into one here."""


@pytest.mark.parametrize("folder", RELEASES, ids=lambda folder: folder.name)
def test_stored_data_opens_whole(folder: Path, tmp_path: Path) -> None:
    unpack(folder, tmp_path)
    recorded = read_answers(folder)
    with serving(tmp_path, folder / CONFIG) as connection:
        assert quarantines(connection) == recorded["quarantines"]
        assert answers(connection, recorded["before"]) == recorded["before"]
        check_indexes(connection)
        tokens = append(connection, recorded["appended"])
        assert answers(connection, recorded["after"], tokens) == recorded["after"]


@pytest.mark.parametrize("folder", RELEASES, ids=lambda folder: folder.name)
def test_stored_data_can_be_sealed_and_merged(folder: Path, tmp_path: Path) -> None:
    unpack(folder, tmp_path)
    before = read_answers(folder)["before"]
    config = tmp_path / "seals.toml"
    config.write_text(f"{SEALS_AT_ONCE}leaf.merge_factor = {MERGED}")
    with serving(tmp_path, config) as connection:
        await_sealed(connection, segments_max=MERGED - 1)
        assert answers(connection, before) == before


@pytest.mark.parametrize("path", sorted(FOLDERS.glob(f"*/{SHARED}")), ids=lambda p: p.parent.name)
def test_a_shared_catalog_opens_whole(path: Path, tmp_path: Path) -> None:
    unpack(path.parent, tmp_path)
    state = decode_state(path.read_bytes(), "here")
    assert state.jobs
    assert state == catalog_of(tmp_path)


@pytest.mark.parametrize("path", sorted(FOLDERS.glob(f"*/{TOKEN}")), ids=lambda p: p.parent.name)
def test_stored_users_keep_their_tokens_rights_and_views(path: Path, tmp_path: Path) -> None:
    unpack(path.parent, tmp_path)
    snapshot = catalog_of(tmp_path).snapshot
    ana = snapshot.access.rights_of(snapshot.access.principal_of_token(path.read_text()))
    assert ana.grants == {Grant(Right.QUERY, "event*"), Grant(Right.DEFINE, "event*")}
    assert snapshot.definitions["event_kinds"].newest.publisher == Publisher("ana")


def check_indexes(connection: Connection) -> None:
    """Every index finds what a scan does."""
    for collection in connection.collections():
        rows = connection.execute(f"CHECK INDEX {collection.name}").fetchall()
        assert rows, collection.name
        assert [row for row in rows if row[4] != "equal"] == [], collection.name


def test_what_is_stored_today_has_its_data_here() -> None:
    name = formats_of_today()
    assert (FOLDERS / name / ANSWERS).is_file(), (
        f"data is stored in formats of which no data is kept, {name}: run `make release-data`, and "
        "commit what it makes"
    )
