"""The status warns where a Debezium snapshot can hide later changes."""

from dataclasses import replace

import pytest

from aggregator.status import _snapshot_warning
from alder.catalog.model import Collection
from alder.catalog.sources import Source, SourcePartition

FILES, TOPIC = "file:///changes/*", "kafka://broker:9092/changes"


@pytest.mark.parametrize(
    ("rules", "version", "partitions", "advice"),
    [
        (8, "source.lsn", {"log": 1}, ""),
        (8, "source.lsn", {"log": 2, TOPIC: 6}, ""),
        (8, "source.lsn", {"log": 1, FILES: 1}, ""),
        (8, "source.lsn", {"log": 2}, "one log partition"),
        (8, "source.lsn", {"log": 1, FILES: 2}, "one log partition"),
        (8, "source.lsn", {"log": 1, FILES: 1, TOPIC: 1}, "one log partition"),
        (7, "source.lsn", {"log": 1, TOPIC: 6}, "alder rebuild t"),
        (7, "source.commit_lsn", {"log": 2}, ""),
    ],
)
def test_the_advice_depends_on_the_rules_and_the_sources(rules, version, partitions, advice):
    sources = tuple(
        Source(url, url, partitions=tuple(map(SourcePartition, range(count))))
        for url, count in partitions.items()
    )
    plain = Collection("t", 1, sources=sources, rules=rules)
    settings = replace(plain.settings, envelope="debezium", version_path=version)
    warning = _snapshot_warning(replace(plain, settings=settings))
    assert advice in warning
    assert bool(warning) == bool(advice)
    assert not _snapshot_warning(plain)
