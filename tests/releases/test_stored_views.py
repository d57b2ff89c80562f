"""Views and saved queries of an earlier release are bound when the new release starts."""

from contextlib import closing
from pathlib import Path

import pytest
from release_folder import CONFIG, FOLDERS, catalog_of, serving, unpack

from alder.catalog.definitions import Definition, Version
from alder.v1 import catalog_pb2
from controller.changes import PutDefinition
from upgrade.catalog import open_catalog

RELEASE = FOLDERS / "catalog3-frame5-leaf5-log3-meta1-shared1-state1-tail1"
BUYS = "SELECT kind = 'buy' AS wanted FROM events WHERE wanted AND KIND IS NOT NULL"


@pytest.mark.smoke
def test_an_appended_document_does_not_change_a_view_of_an_earlier_release(tmp_path: Path) -> None:
    unpack(RELEASE, tmp_path)
    # No name in the release's own views can be captured. This one is stored as they are: unbound.
    version = Version(1, BUYS, reads=("events",))
    view = Definition("buys", catalog_pb2.DEFINITION_KIND_VIEW, (version,))
    with closing(open_catalog(tmp_path / "data" / "catalog.sqlite")) as store:
        state = store.commit(store.load(), [PutDefinition(view)])
    assert not any(one.newest.is_bound for one in state.snapshot.definitions.values())
    with serving(tmp_path, RELEASE / CONFIG) as connection:
        before = connection.execute("SELECT count(*) FROM buys").fetchall()
        token = connection.append("events", [{"wanted": True, "KIND": "x"}])
        after = connection.execute("SELECT count(*) FROM buys", min_positions=token).fetchall()
        assert after == before
        assert before[0][0] > 1
    definitions = catalog_of(tmp_path).snapshot.definitions
    assert {"buys", "busiest", "named", "sums"} <= definitions.keys()
    assert all(version.is_bound for one in definitions.values() for version in one.versions)
