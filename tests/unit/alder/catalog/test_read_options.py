"""Options for files, as texts: what they mean, and what is said of wrong ones."""

import pytest

from alder.catalog.read_options import ReadOptions
from alder.errors import AlderError, Reason


def test_texts_become_options() -> None:
    assert ReadOptions.parse({}) == ReadOptions()
    texts = {
        "format": "csv",
        "encoding": "Latin1",
        "delimiter": "tab",
        "header": "no",
        "skip": "2",
        "decimal": "comma",
        "thousands": ".",
        "dates": "day-first",
        "types": "zip:text,a:b:number",
        "sheet": "2026",
    }
    assert ReadOptions.parse(texts) == ReadOptions(
        "csv", "iso8859-1", "\t", False, 2, ",", ".", "day-first",
        {"zip": "text", "a:b": "number"}, "2026",
    )  # fmt: skip
    assert ReadOptions.parse({"thousands": "none"}).thousands == ""
    assert ReadOptions.parse({"dates": "%d.%m.%y"}).dates == "%d.%m.%y"


@pytest.mark.parametrize(
    ("name", "text", "said"),
    [
        ("delimeter", ";", "no option 'delimeter' for files; known are format, encoding"),
        ("format", "doc", "format=doc is not known; use one of csv"),
        ("encoding", "utf8000", "encoding=utf8000 is not known; use a name like utf-8"),
        ("delimiter", "::", "delimiter=:: is no sign"),
        ("delimiter", "a", "delimiter=a is no sign"),
        ("delimiter", "", "delimiter= is no sign"),
        ("header", "maybe", "header=maybe is not known; use one of yes"),
        ("skip", "-1", "skip=-1 is no number of lines"),
        ("decimal", ";", "decimal=; is not known; use one of comma point"),
        ("dates", "german", "dates=german is wrong: it names no day or no month; use day-first"),
        ("types", "zip", "types=zip is wrong at 'zip'; write column:type"),
        ("types", "zip:text,n:int", "is wrong at 'n:int'"),
    ],
)
def test_wrong_texts_are_refused_with_the_right_form(name: str, text: str, said: str) -> None:
    with pytest.raises(AlderError) as wrong:
        ReadOptions.parse({name: text})
    assert wrong.value.reason is Reason.INVALID_ARGUMENT
    assert said in wrong.value.message


def test_one_sign_can_not_part_thousands_and_decimals() -> None:
    with pytest.raises(AlderError, match="same sign"):
        ReadOptions.parse({"decimal": ",", "thousands": "comma"})
