"""Files that keep their events in a list inside a document."""

import json
import random
from dataclasses import replace

import pytest
import volume
from text_files import LIMITS, reader, rows

from alder.catalog.read_options import ReadOptions
from alder.errors import AlderError

EVENTS = [{"id": number, "Records": [{"text": '"Records": [}\\'}]} for number in range(5)]


@pytest.mark.parametrize("seed", range(volume.cases(16)))
def test_the_elements_of_the_list_are_the_records(seed):
    rng = random.Random(seed)
    path, document = rng.choice([("Records", {"Records": EVENTS}), ("a.é", {"a": {"é": EVENTS}})])
    others = {"b": {"Records": [{"no": 1}], "é": [{}]}, "c": [[{}]], "d": '"Records":['}
    document = dict(rng.sample([*(document | others).items()], 4))
    text = json.dumps(document, indent=rng.choice([None, 1])) + rng.choice(["", "\n"])
    limits = replace(LIMITS, size_bytes_max=rng.randrange(1, 200))
    assert rows(text * 2, limits=limits, records=path) == EVENTS * 2
    assert f"set the option records to {path}" in reader(text).notes[0]
    assert rows(text) == [document]


def test_other_documents_get_no_suggestion():
    line = json.dumps({"id": 1, "items": EVENTS}) + "\n"
    assert reader(line * 3).notes == reader(json.dumps({"ids": [*range(99)]})).notes == ()


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ('{"records": [{}]}', "has no list 'Records'"),
        ('{"Records": {"a": [{}]}}', "has no list 'Records'"),
        ("[{}]", "has no list 'Records'"),
        ('{"Records": [], "a": ', "ends inside a document"),
        ('{"Records": [{"a": ', "ends inside a document"),
        ("text", "no JSON object"),
    ],
)
def test_what_is_left_out_is_reported(text, reason):
    first, refused = rows('{"Records": [{"a": 1}]}\n' + text, records="Records")
    assert first == {"a": 1}
    assert reason in refused.reason


@pytest.mark.parametrize("options", [{"follow": "true"}, {"format": "csv"}, {"records": "a\\"}])
def test_the_option_is_refused_where_it_has_no_meaning(options):
    with pytest.raises(AlderError, match="records"):
        ReadOptions.parse({"records": "a"} | options)
