"""Properties that are derived from a collection's settings."""

import pytest

from alder.catalog.model import DEBEZIUM, Collection, CollectionSettings


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        (CollectionSettings(), [False, False]),
        (CollectionSettings(deleted_path="gone"), [False, False]),
        (CollectionSettings(merge=True), [True, True]),
        (CollectionSettings(envelope=DEBEZIUM), [False, True]),
        (CollectionSettings(deleted_path="__deleted"), [False, True]),
    ],
)
def test_patches_and_change_events_build_on_earlier_documents(
    settings: CollectionSettings, expected: list[bool]
) -> None:
    found = [
        Collection("c", 1, "k", settings=settings, rules=rules).builds_on_earlier
        for rules in range(2)
    ]
    assert found == expected
