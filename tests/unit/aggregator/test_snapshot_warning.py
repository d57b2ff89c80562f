"""The status warns where a Debezium snapshot or earlier rules may have lost changes."""

from dataclasses import replace

import pytest

from aggregator.status import _baseline_warning, _snapshot_warning
from alder.catalog.baseline import Baseline
from alder.catalog.model import Collection
from alder.catalog.sources import Source, SourcePartition

FILES, TOPIC = "file:///changes/*", "kafka://broker:9092/changes"


@pytest.mark.parametrize(
    ("version", "partitions", "advice"),
    [
        ("source.lsn", {"log": 1}, ""),
        ("source.lsn", {"log": 2, TOPIC: 6}, ""),
        ("source.lsn", {"log": 1, FILES: 1}, ""),
        ("source.lsn", {"log": 2}, "one log partition"),
        ("source.lsn", {"log": 1, FILES: 2}, "one log partition"),
        ("source.lsn", {"log": 1, FILES: 1, TOPIC: 1}, "one log partition"),
        ("source.commit_lsn", {"log": 2}, ""),
    ],
)
def test_the_advice_depends_on_the_sources(version, partitions, advice):
    sources = tuple(
        Source(url, url, partitions=tuple(map(SourcePartition, range(count))))
        for url, count in partitions.items()
    )
    plain = Collection("t", 1, sources=sources)
    settings = replace(plain.settings, envelope="debezium", version_path=version)
    warning = _snapshot_warning(replace(plain, settings=settings))
    assert advice in warning
    assert bool(warning) == bool(advice)
    assert not _snapshot_warning(plain)


def test_the_faults_of_a_baseline_are_listed_with_their_outcome():
    def warning(baseline):
        return _baseline_warning(Collection("t", 1, baseline=baseline))

    assert not warning(None)
    assert not warning(Baseline(7))
    faults = ("Decimals were rounded.", "Maps lack columns.")
    assert warning(Baseline(2, faults)) == (
        "earlier rules may have lost or misread data of t: Decimals were rounded; Maps lack "
        "columns. A rebuild is recovering it"
    )
    assert warning(Baseline(2, faults, "the log was trimmed")).endswith(
        "It is not rebuilt: the log was trimmed. If you can remove or accept that, run "
        "`alder rebuild t`"
    )
