"""URLs of files: a question mark is a wildcard, or begins options."""

import pytest

from alder.catalog.file_url import OPTIONS, FileUrl, check_options
from alder.catalog.read_options import ReadOptions
from alder.errors import AlderError


def test_a_url_ends_in_options() -> None:
    url = FileUrl.parse("file:///x/a?.csv?delimiter=;&decimal=%2C&types=zip:text,n:number")
    assert url.pattern == "file:///x/a?.csv"
    assert url.options == {"delimiter": ";", "decimal": ",", "types": "zip:text,n:number"}
    assert str(url) == "file:///x/a?.csv?delimiter=;&decimal=%2C&types=zip:text,n:number"


@pytest.mark.parametrize(
    "url", ["file:///x/a?.csv", "file:///x/a?", "s3://b/?=1.csv", "file:///y?ear=2024/*.csv", "f"]
)
def test_other_question_marks_are_wildcards(url: str) -> None:
    assert FileUrl.parse(url) == FileUrl(url)
    check_options(url)


@pytest.mark.parametrize(
    ("query", "hint"),
    [
        ("delimeter=;", "did you mean delimiter"),
        ("header=no&colour=red", "valid options are format"),
    ],
)
def test_a_misspelt_option_is_refused(query: str, hint: str) -> None:
    with pytest.raises(AlderError, match=hint):
        check_options(f"file:///x/*.csv?{query}")


def test_url_options_match_the_read_options() -> None:
    assert set(OPTIONS) == set(ReadOptions.__dataclass_fields__)
