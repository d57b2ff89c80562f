"""Data stored by an earlier release opens completely, with that release's settings.

If a recorded result was wrong and is now right, correct it in the release's `answers.json`, and say
why in the commit.
"""

from dataclasses import replace
from pathlib import Path

import pytest
import volume
from release_folder import (
    ANSWERS,
    CONFIG,
    FOLDERS,
    NOTIFICATION,
    SEALS_AT_ONCE,
    SHARED,
    TOKEN,
    answers,
    append,
    await_recovery,
    await_sealed,
    catalog_of,
    check_indexes,
    formats_of_today,
    quarantines,
    read_answers,
    serving,
    unpack,
)
from waiting import eventually
from webhook_receiver import receiving, shown

from alder.auth.model import Grant, Publisher, Right
from controller.election.encoding import decode_state
from upgrade.catalog import read_collection

RELEASES = sorted(path.parent for path in FOLDERS.glob(f"*/{ANSWERS}"))
ALIKE = (
    "catalog2-frame5-leaf5",
    "catalog3-frame5-leaf5",
    "catalog4-connector2-frame7",
    "catalog5-connector2-frame7",
)
"""Folders whose shards have the same formats as those of another folder."""
DISTINCT = [one for one in RELEASES if volume.IS_LONG or not one.name.startswith(ALIKE)]
"""The folders whose segments are also checked entry by entry, and merged."""
MERGED = 3
"""The number of a shard's segments that are merged into one in these tests."""


@pytest.mark.parametrize("folder", RELEASES, ids=lambda folder: folder.name)
def test_stored_data_opens_completely(folder: Path, tmp_path: Path) -> None:
    unpack(folder, tmp_path)
    recorded = read_answers(folder)
    with serving(tmp_path, folder / CONFIG) as connection:
        assert quarantines(connection) == recorded["quarantines"]
        assert answers(connection, recorded["before"]) == recorded["before"]
        if folder in DISTINCT:
            check_indexes(connection)
        tokens = append(connection, recorded["appended"])
        assert answers(connection, recorded["after"], tokens) == recorded["after"]
        await_recovery(connection)
        assert answers(connection, recorded["after"], tokens) == recorded["after"]


@pytest.mark.parametrize("folder", DISTINCT, ids=lambda folder: folder.name)
@pytest.mark.smoke
def test_stored_data_can_be_sealed_and_merged(folder: Path, tmp_path: Path) -> None:
    unpack(folder, tmp_path)
    before = read_answers(folder)["before"]
    config = tmp_path / "seals.toml"
    config.write_text(f"{SEALS_AT_ONCE}leaf.merge_factor = {MERGED}")
    with serving(tmp_path, config) as connection:
        await_sealed(connection, segments_max=MERGED - 1)
        assert answers(connection, before) == before


@pytest.mark.parametrize("path", sorted(FOLDERS.glob(f"*/{SHARED}")), ids=lambda p: p.parent.name)
@pytest.mark.smoke
def test_a_shared_catalog_opens_completely(path: Path, tmp_path: Path) -> None:
    unpack(path.parent, tmp_path)
    state = decode_state(path.read_bytes(), "here", read_collection)
    assert state.jobs
    # The migration of the file is a commit.
    stored = catalog_of(tmp_path)
    assert state == replace(
        stored, snapshot=replace(stored.snapshot, revision=state.snapshot.revision)
    )


@pytest.mark.parametrize("path", sorted(FOLDERS.glob(f"*/{TOKEN}")), ids=lambda p: p.parent.name)
@pytest.mark.smoke
def test_stored_users_keep_their_tokens_privileges_and_views(path: Path, tmp_path: Path) -> None:
    unpack(path.parent, tmp_path)
    snapshot = catalog_of(tmp_path).snapshot
    ana = snapshot.access.privileges_of(snapshot.access.principal_of_token(path.read_text()))
    assert ana.grants == {Grant(Right.QUERY, "event*"), Grant(Right.DEFINE, "event*")}
    assert snapshot.definitions["event_kinds"].newest.publisher == Publisher("ana")


@pytest.mark.parametrize(
    "path", sorted(FOLDERS.glob(f"*/{NOTIFICATION}")), ids=lambda p: p.parent.name
)
def test_a_stored_alert_delivers_what_is_pending_and_keeps_its_keys(path, tmp_path) -> None:
    unpack(path.parent, tmp_path)
    config, name = tmp_path / "hooks.toml", "event_alert"
    with receiving() as hooks:
        config.write_text(f'aggregator.webhook_hosts = "{hooks.url}"')
        with serving(tmp_path, config, (path.parent / TOKEN).read_text()) as connection:
            hooks.create(connection, name, f"AS {shown(connection, name)['sql']}").next()
            [(since,)] = connection.execute("SELECT now()").fetchall()
            eventually(lambda: (shown(connection, name)["evaluated"] or since) > since, "a result")
            assert len(connection.execute("SHOW ALERT HISTORY").fetchall()) == 1
    assert hooks.requests[0][2] == path.read_bytes()


@pytest.mark.smoke
def test_the_current_formats_have_a_data_folder() -> None:
    name = formats_of_today()
    assert (FOLDERS / name / ANSWERS).is_file(), (
        f"data is stored in formats of which no data is kept, {name}: run `make release-data`, and "
        "commit what it makes"
    )
