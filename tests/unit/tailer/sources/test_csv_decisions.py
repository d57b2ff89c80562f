"""Keys, totals, and the decisions that later files of a collection follow."""

import csv
import io
import json
from dataclasses import replace
from datetime import date
from decimal import Decimal
from random import Random

import pytest
from text_files import LIMITS

from alder.catalog.conventions import DECISIONS_MAX, Conventions
from alder.catalog.file_blocks import UNDETECTED_FORMAT, ListedFile
from alder.catalog.file_url import FileUrl
from alder.catalog.model import Collection, CollectionSettings, Snapshot
from alder.catalog.read_options import ReadOptions
from alder.errors import AlderError
from alder_common.file_identity import identity_of
from controller.collections.file_decisions import add_decisions
from tailer.decode.typed.tables import TableDecoder
from tailer.sources.files.reader import FileReader
from tailer.sources.files.storage import MemoryText
from tailer.sources.files.text import csv as csv_module
from tailer.sources.files.text import csv_cells
from tailer.sources.files.text.column_readings import Rules
from tailer.sources.files.text.csv import CsvRows
from upgrade.catalog import read_collection

FEBRUARY = "day\tkg\n25/02/2026\t1,5\n"
MARCH = "day\tkg\n02/03/2026\t1,250\n"


def load(text, conventions=None, **options):
    """The documents, and the reasons for quarantine."""
    rules = Rules(ReadOptions.parse(options), conventions or Conventions())
    batches = list(CsvRows(MemoryText("a.csv", text.encode()), 0, LIMITS, rules).batches(0))
    texts = [
        one for batch in batches for one in TableDecoder().documents(batch.records).to_pylist()
    ]
    reasons = [entry.reason for batch in batches for entry in batch.quarantined]
    return [json.loads(one, parse_float=Decimal) for one in texts], reasons


def column(values, conventions=None, **options):
    documents, _ = load("c;d\n" + "".join(f"{one};x\n" for one in values), conventions, **options)
    return [document.get("c") for document in documents]


@pytest.mark.parametrize("field", ["key_path", "shard_by_path"])
@pytest.mark.parametrize(
    "keys", [["1.1", "1.10"], ["1.000", "1000"], ["1e3", "1000"], ["NA", "7"], ["true", "TRUE"]]
)
def test_two_keys_never_become_one(field, keys):
    collection = Collection("c", 1, **{field: "C"})
    assert column(keys, Conventions.of(collection)) == keys
    assert column(["1", "2"], Conventions.of(collection)) == [1, 2]


@pytest.mark.parametrize(
    "numbers",
    [
        ["12345678901234567.89", "0.10"],
        ["99999999999999.99", "1"],
        ["9007199254740993", "0.5"],
        ["-0.123456789012345678901", "2"],
        ["0.30000000000000004", "0.00012345678901234567"],
    ],
)
def test_long_numbers_keep_their_digits(numbers):
    assert column(numbers) == column([one.replace(".", ",") for one in numbers])
    assert column(numbers) == list(map(Decimal, numbers))


def test_a_later_file_follows_the_earlier_ones_unless_they_disagree():
    conventions = Conventions()
    load(FEBRUARY, conventions)
    assert load(MARCH, conventions)[0] == [{"day": "2026-03-02", "kg": Decimal("1.25")}]
    assert load("day\tkg\n03/25/2026\t2,5\n", conventions)[0][0]["day"] == "2026-03-25"
    with pytest.raises(AlderError, match="02/03/2026 in column 'day' is ambiguous"):
        load(MARCH, conventions)


def test_an_option_is_needed_only_once():
    conventions = Conventions()
    first = load(MARCH, conventions, dates="month-first", decimal="point")
    assert load(MARCH, conventions) == first == ([{"day": "2026-02-03", "kg": 1250}], [])


def test_a_value_has_one_type_in_all_files():
    codes, numbers, words = Conventions(), Conventions(), Conventions()
    assert column(["08001", "80010"], codes) + column(["80010"], codes) == ["08001", *["80010"] * 2]
    assert column(["80010"], numbers) == [80010]
    assert column(["08001", "80010", ""], numbers) == ["08001", 80010, None]
    assert column(["80010"], numbers) == [80010]
    assert column(["unknown"], words) + column(["1,5"], words) == ["unknown", Decimal("1.5")]


@pytest.fixture
def listed(tmp_path):
    def write(name, text):
        (tmp_path / name).write_text(text)
        return ListedFile(str(tmp_path / name), identity_of((tmp_path / name).stat()))

    return write


def test_a_registered_file_is_read_as_it_was_decided(listed, monkeypatch):
    reader, march = FileReader(LIMITS), listed("march.csv", MARCH)
    passes, blocks = [], CsvRows._blocks
    monkeypatch.setattr(CsvRows, "_blocks", lambda rows: passes.append(1) or blocks(rows))
    for _ in range(3):
        with pytest.raises(AlderError, match="ambiguous"):
            reader.detect(march)
    assert len(passes) == 1
    reader.detect(listed("february.csv", FEBRUARY))
    march = reader.detect(march)
    passes.clear()
    other = FileReader(LIMITS, conventions=Conventions(decisions={"dates=month-first", "text=kg"}))
    (batch,) = other.batches(march, 0)
    assert batch.records.to_pylist() == [{"day": date(2026, 3, 2), "kg": 1.25}]
    assert (other.count(march), len(passes)) == (1, 1)


def test_a_file_of_an_earlier_release_keeps_its_guesses_and_its_offsets(listed):
    reader = FileReader(LIMITS, conventions=Conventions(decisions={"dates=day-first"}))
    (batch,) = reader.batches(listed("a.csv", MARCH + "\t\nTotal\t1,250\n"), 0)
    assert (batch.records.to_pylist(), batch.end) == ([{"day": date(2026, 2, 3), "kg": 1250}], 3)


def test_a_file_that_was_unreadable_at_first_is_not_guessed_later(listed):
    file = listed("a.csv", MARCH)._replace(format=UNDETECTED_FORMAT)
    with pytest.raises(AlderError, match="is ambiguous"):
        next(FileReader(LIMITS).batches(file, 0))


def test_the_catalog_limits_the_decisions_about_columns():
    serving, copy = Collection("c", 1), Collection("c#next", 2, topic="c")
    snapshot = Snapshot(1, {"c": serving, "c#next": copy, "d": Collection("d", 3)})
    many = ["text=" + "x" * 999, *(f"text={n}" for n in range(9_999)), "decimal=comma"]
    first, second = (change.collection for change in add_decisions(snapshot, serving, many))
    assert set(first.file_decisions) == {*many[1 : DECISIONS_MAX + 1], "decimal=comma"}
    assert (second.name, second.file_decisions) == ("c#next", first.file_decisions)
    assert not add_decisions(snapshot, first, many)


SALES = "id;n;price\n1;500;1,50\n2;600;2,25\n3;700;1,00\n"


@pytest.mark.parametrize(
    "last", ["Total;1800;4,75", "Summe:;;4,75", ";1800;4,75", "Total;1.800;\n;;"]
)
def test_a_row_of_totals_is_not_data(last):
    assert load(f"{SALES}{last}\n") == load(SALES)
    assert len(load(f"{SALES}{last}\n", totals="no")[0]) == 4


def test_a_last_row_without_the_sums_is_data_or_refused():
    for last in (";1800;9,99", "Totnes;1800;4,75"):
        assert len(load(SALES + last)[0]) == 4
    documents, (reason,) = load(SALES + "Total;600;1,58")
    assert documents == load(SALES)[0]
    assert reason.startswith("line 5 of a.csv: the last row may have totals; use totals=yes")
    assert load(SALES + "Total;600;1,58", totals="yes") == load(SALES)


def test_a_repeated_option_types_adds_to_the_earlier_one():
    url = FileUrl.parse("file:///a/*.csv?types=a:text&header=yes&types=b:date,c:text")
    assert ReadOptions.parse(url.options).types == {"a": "text", "b": "date", "c": "text"}


@pytest.mark.parametrize("seed", range(12))
def test_rows_and_their_lines_do_not_depend_on_where_blocks_end(seed, monkeypatch):
    random, text, rows, lines = Random(seed), "a,b\n", [], []
    for number in range(60):
        row = [f"r{number}", "x" + "".join(random.choices('",\né\\', k=random.randrange(4)))]
        if random.random() < 0.1:
            row.append("extra")
            lines.append(text.count("\n") + 1)
        else:
            rows.append(dict(zip("ab", row, strict=True)))
        written = io.StringIO()
        csv.writer(written, lineterminator=random.choice(["\n", "\r\n", "\n\n"])).writerow(row)
        text += written.getvalue()
    for module in (csv_module, csv_cells):
        monkeypatch.setattr(module, "BLOCK_BYTES", random.randrange(8, 90))
    monkeypatch.setattr(csv_cells, "_SEARCHED_BYTES", random.randrange(40))
    reasons = [f"line {line} of a.csv: 3 fields where the header has 2" for line in lines]
    assert load(text) == (rows, reasons)


def test_keys_that_pandas_writes_as_floats_equal_the_earlier_integers():
    keyed = Collection("c", 1, key_path="c")
    assert column(["1.0", "-2.0"], Conventions.of(keyed)) == ["1.0", "-2.0"]
    later = replace(Conventions.of(keyed), decisions=frozenset(["integer=c"]))
    assert column(["1.0", "-2.0"], later) == [1, -2]
    assert column(["1.0", "1.00"], later) == ["1.0", "1.00"]


@pytest.mark.parametrize("mark", ["", "\ufeff"])
def test_the_header_of_an_appended_file_is_no_row(mark):
    documents, reasons = load(f"{mark}id,v\n1,2\n" * 2)
    assert (documents, reasons) == ([{"id": 1, "v": 2}] * 2, [])


def test_amounts_keep_another_sign_than_that_of_earlier_files():
    dollars = Conventions(decisions=frozenset(["sign=$c"]))
    assert column(["$5", "$6"], dollars) == [5, 6]
    assert column(["€5", "€6"], dollars) == ["€5", "€6"]


@pytest.mark.parametrize("end", ["\n", ""])
def test_lines_that_a_stray_quote_joins_go_to_quarantine(end):
    good = "".join(f'{number}\t"two\nlines"\n' for number in range(9))
    documents, reasons = load(f'id\tt\n{good}10\t"hello\n11\tworld\n12\t5" disk{end}')
    assert [one["t"] for one in documents] == ["two\nlines"] * 9
    assert ["closes in the middle of a field" in one for one in reasons] == [True]


@pytest.mark.parametrize(
    "key",
    ["2026-01-01T10:00:00Z", "2026-01-01T10:00:00", "2026-01-01 10:00:00.500", "2026-01-01 10:00"],
)
def test_an_iso_time_is_the_same_key_as_its_text(key):
    keyed = Collection("c", 1, key_path="c")
    assert column([key], Conventions.of(keyed)) == [key] != column([key])
    assert column([key], Conventions.of(keyed), types="c:time") == column([key])
    upgraded = read_collection(replace(keyed, rules=9).to_proto())
    assert column([key], Conventions.of(upgraded)) == column([key])
    assert column([key], Conventions.of(upgraded).for_keys()) == column([key])


@pytest.mark.parametrize("settings", [{"version_path": "c"}, {"deleted_path": "c"}])
def test_versions_and_flags_that_pandas_writes_as_floats_are_integers(settings):
    keyed = Collection("c", 1, key_path="d", settings=CollectionSettings(**settings))
    assert list(map(repr, column(["1.0", "", "6.0"], Conventions.of(keyed)))) == ["1", "None", "6"]


def test_the_row_names_of_r_are_a_column():
    documents, _ = load('"a","b"\n"1",10,"x"\n"2",11,"y"\n')
    assert documents == [{"column0": 1, "a": 10, "b": "x"}, {"column0": 2, "a": 11, "b": "y"}]
    assert load('"a","b"\n"x",10,\n"y",11,\n')[0] == [{"a": "x", "b": 10}, {"a": "y", "b": 11}]


def test_a_later_file_of_text_does_not_lose_its_first_row_as_a_header():
    conventions = Conventions()
    load("name,city\nAda,Rome\n", conventions)
    assert load("City,nick\nOslo,Bo\n", conventions)[0] == [{"City": "Oslo", "nick": "Bo"}]
    assert load("item,price\nmug,5\n", conventions)[0] == [{"item": "mug", "price": 5}]
    with pytest.raises(AlderError, match=r"first row of a\.csv is ambiguous.*header=yes"):
        load("Cy,Bern\nDi,Riga\n", conventions)
    assert len(load("Cy,Bern\nDi,Riga\n", conventions, header="no")[0]) == 2
    conventions.add(["header=yes"])
    assert load("who,where\nDi,Riga\n", conventions)[0] == [{"who": "Di", "where": "Riga"}]


@pytest.mark.parametrize("seed", range(12))
def test_subtotals_are_not_data(seed, monkeypatch):
    random, clean, total = Random(seed), "id;firm;n\n", 0
    report, label = clean, random.choice(["Subtotal;", "Total;", ";North Total"])
    for _ in range(random.randrange(2, 6)):
        numbers = random.sample(range(100, 199), random.randrange(1, 5))
        rows = "".join(f"{n % 7};{random.choice(['Total', 'Eni'])};{n}\n" for n in numbers)
        clean, total = clean + rows, total + sum(numbers)
        report += f"{rows}{label};{sum(numbers)}\n"
    if label.startswith(";") or seed % 2:
        report += f"Grand total;;{total}\n"
    for module in (csv_module, csv_cells):
        monkeypatch.setattr(module, "BLOCK_BYTES", random.randrange(20, 200))
    assert load(report) == load(clean, totals="no")
    assert len(load(report, totals="no")[0]) == report.count("\n") - 1


def test_no_format_matches_across_values():
    assert column(["1.5", "2\x003"]) == ["1.5", "2\x003"]
    assert column(['="a"', '="b', 'c"']) == ['="a"', '="b', 'c"']
