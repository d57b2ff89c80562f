"""Values are coerced as docs/query/values.md says, whatever other types their paths hold.

Generated statements over generated documents must return the rows of the reference model, live and
sealed, through every access path and engine. ``--seed`` generates other documents and statements,
and ``--statement NUMBER`` runs only that statement of each kind.
"""

import json
import random
import re
from collections.abc import Iterator
from dataclasses import dataclass, replace

import pytest
import values
from deployment import standalone
from every_way import Asked
from value_documents import Document, fields, generated, indexes, texts
from value_statements import KINDS, ValueStatements
from waiting import eventually

from alder.catalog.index_settings import IndexSetting
from alder.catalog.model import CollectionSettings
from alder.client import Connection

SEED = 2026
DOCUMENTS = 48
PARTITIONS = 4
STATEMENTS = 4
ATTEMPTS_MAX = 8
"""The model has no errors, so a statement that is refused is replaced by another."""
STATEMENTS_LONG = 400
"""The number of statements of each kind."""
COLLECTIONS = {"sealed": 1, "live": 2}
"""Shard counts. A single shard gets enough rows to seal; each of two shards stays below that."""


@dataclass(frozen=True)
class Loaded:
    """The documents in both collections, and the seed that generated them."""

    connection: Connection
    documents: list[Document]
    seed: int


@pytest.fixture(scope="module")
def loaded(
    tmp_path_factory: pytest.TempPathFactory, pytestconfig: pytest.Config
) -> Iterator[Loaded]:
    seed = pytestconfig.getoption("--seed") or SEED
    rng = random.Random(seed)
    documents = generated(rng, DOCUMENTS)
    settings = CollectionSettings(indexes=tuple(map(IndexSetting.parse, indexes(rng))))
    leaf = {"seal_rows": DOCUMENTS, "seal_age_s": 3600.0}
    deployment = standalone(tmp_path_factory.mktemp("values"), leaf)
    deployment.start()
    try:
        with deployment.connect() as connection:
            for name, shards in COLLECTIONS.items():
                connection.create_collection(name, shards=shards, settings=settings)
                # The first offsets of a partition all go to one shard.
                for partition in range(PARTITIONS):
                    connection.append(name, texts(documents[partition::PARTITIONS]), partition)
                token = connection.log_end(name)
                sql = f"SELECT count(*) FROM {name}"
                rows = connection.execute(sql, min_positions=token).fetchall()
                assert rows == [(DOCUMENTS,)]
            eventually(lambda: _tail_rows(connection, "sealed") == 0, "sealing")
            assert _tail_rows(connection, "live") == DOCUMENTS
            yield Loaded(connection, documents, seed)
            assert _tail_rows(connection, "live") == DOCUMENTS
    finally:
        deployment.stop()


def _tail_rows(connection: Connection, name: str) -> int:
    return sum(shard.tail_rows for shard in connection.status().shards(name))


@pytest.mark.parametrize("kind", KINDS)
def test_values_are_coerced_to_the_type_that_their_context_needs(
    loaded: Loaded, kind: str, pytestconfig: pytest.Config
) -> None:
    one = pytestconfig.getoption("--statement")
    count = STATEMENTS_LONG if pytestconfig.getoption("--long") else STATEMENTS
    known = fields(loaded.documents)
    differing, compared = [], 0
    for number in range(count * ATTEMPTS_MAX) if one is None else [one]:
        if compared == count:
            break
        rng = random.Random(f"{loaded.seed} {kind} {number}")
        statement = ValueStatements(rng, loaded.documents, known).of(kind)
        for name in COLLECTIONS:
            asked = Asked(loaded.connection)
            asked.in_every_way(replace(statement, sql=re.sub(r"\bdocs\b", name, statement.sql)))
            if asked.differing:
                break
        if not asked.differing:
            compared += 1
        elif not _is_rightly_refused(asked.differing[0], statement.sql, loaded.documents):
            differing.append((number, asked.differing[0]))
    if differing:
        pytest.fail(_told(loaded, kind, differing), pytrace=False)
    assert compared == count or one is not None, "too many statements were refused"


def _is_rightly_refused(difference: str, sql: str, documents: list[Document]) -> bool:
    """True if the error is about a value that a field of the statement has, and can't be read."""
    held = [
        field.of(document)
        for field in fields(documents)
        if re.search(rf"\b{field.mix}\b", sql)
        for document in documents
    ]
    if shown := re.search(r'alder: (".*") in .* looks like a', difference):
        text = json.loads(shown[1])
        return text in held and (text in values.LOOKALIKES or text.isdigit())
    if re.search(r"alder: the times in .* are (ordered|used as numbers|compared)", difference):
        return any(map(values.as_time, held))
    if re.search(r"alder: the (numbers|objects) in .* are (ordered|compared)", difference):
        return not values.kinds(held).isdisjoint({"number", "object"})
    return False


def _told(loaded: Loaded, kind: str, differing: list[tuple[int, str]]) -> str:
    """A failure message: the differences, and how to rerun the first by number or by hand."""
    number, first = differing[0]
    documents = texts(loaded.documents, re.findall(r"\w+", first.splitlines()[0]))
    return "\n".join(
        [
            f"{len(differing)} of kind {kind!r} differ from the model.",
            f"To ask the first alone: -k '{kind}' --seed {loaded.seed} --statement {number}",
            *(f"{number}: {told}" for number, told in differing[:8]),
            f"The documents of statement {number}:",
            *documents,
        ]
    )
