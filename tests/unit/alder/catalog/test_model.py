"""Properties that are derived from a collection's settings."""

import pytest

from alder.catalog.model import DEBEZIUM, Collection, CollectionSettings


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        (CollectionSettings(), False),
        (CollectionSettings(deleted_path="gone"), False),
        (CollectionSettings(merge=True), True),
        (CollectionSettings(envelope=DEBEZIUM), True),
        (CollectionSettings(deleted_path="__deleted"), True),
    ],
)
def test_patches_and_change_events_build_on_earlier_documents(
    settings: CollectionSettings, expected: bool
) -> None:
    assert Collection("c", 1, "k", settings=settings).builds_on_earlier == expected
