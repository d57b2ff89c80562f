"""The URLs of Delta and Iceberg tables."""

import pytest

from alder.catalog.lake_url import LakeUrl
from alder.catalog.source_kinds import kind_of
from alder.errors import AlderError


@pytest.mark.parametrize(
    ("url", "parsed"),
    [
        ("file:///a%20b/t/?format=delta", LakeUrl("delta", "/a b/t")),
        (
            "s3://bucket/t?history=true&format=iceberg",
            LakeUrl("iceberg", "s3://bucket/t", "", True),
        ),
        (
            "iceberg://glue/a.b.t?links=s3://b/d/",
            LakeUrl("iceberg", "a.b.t", "glue", False, ("s3://b/d",)),
        ),
    ],
)
def test_tables_are_named_by_folder_or_catalog(url, parsed):
    assert kind_of(url).is_lake
    assert LakeUrl.parse(url) == parsed


@pytest.mark.parametrize(
    "url",
    [
        "file:///t/*.parquet?format=delta",
        "file://t?format=delta",
        "file:///t?format=delta&token=secret",
        "file:///t?format=delta&history=maybe",
        "file:///t?format=delta&links=relative",
        "s3://key:secret@bucket/t?format=delta",
        "iceberg://user:secret@host/a.t",
        "iceberg://glue/a.t?format=delta",
    ],
)
def test_a_wrong_url_is_refused_without_its_secrets(url):
    with pytest.raises(AlderError) as caught:
        kind_of(url).check_url(url)
    assert "secret" not in caught.value.message
