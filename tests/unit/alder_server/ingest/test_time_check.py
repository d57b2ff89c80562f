"""The choice of a time path, and the warning about events that have no time at the path."""

import pyarrow as pa
import pytest

from alder.catalog.model import Collection, CollectionSettings
from alder.conversion.documents import TruncatedDocument, TypedDocument
from alder_server.ingest.event_times import TimeCheck, choose_time_path, time_paths
from tailer.decode import JsonDecoder


def test_only_a_path_without_any_time_is_reported():
    warning = TimeCheck(Collection("c", 1, time_path="tmie")).warning
    assert "'tmie' (their fields include time, a)" in warning([b'{"a": 1, "time": 1}'])
    assert "values like 'soon'" in warning([TypedDocument('{"tmie": "soon"}', "{}")])
    assert not warning([b"{}", '{"tmie": "2026-03-01"}'])
    assert not warning([TruncatedDocument(b"{", 10)])


def test_a_path_into_another_document_is_not_checked():
    settings = CollectionSettings(envelope="debezium")
    assert not TimeCheck(Collection("c", 1, "id", "at", settings=settings)).warning([b'{"a": 1}'])


@pytest.mark.parametrize(
    ("document", "path"),
    [
        (b'{"seen": "2026-03-01T08:00:00Z", "ts": 1772352000}', "auto"),
        (b'{"time": 12, "date": "2026-03-01", "t": {"$date": "2026-03-01T08:00:00Z"}}', "t.$date"),
        (b'{"id": 1772352000}', "auto"),
        (b"not JSON", "auto"),
    ],
)
def test_the_choice_for_a_new_collection(document, path):
    assert choose_time_path([document]) == path


def test_times_under_several_names_are_suggested_as_auto():
    texts = pa.array([b'{"timestamp": "2026-03-01"}'] * 2 + [b'{"ts": 1772352000}'])
    columns = JsonDecoder().decode(texts).batch
    assert time_paths(columns, ["ts", "timestamp"]) == ["auto", "timestamp"]


def test_auto_is_reported_only_if_another_field_has_the_time():
    warning = TimeCheck(Collection("c", 1, time_path="auto")).warning
    assert "`alder rebuild c --time seen`" in warning([b'{"seen": "2026-03-01"}'])
    assert not warning([b'{"a": 1}'])
