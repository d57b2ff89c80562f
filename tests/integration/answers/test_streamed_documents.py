"""Generated statements of every form are right when all rows are streamed.

The documents have mixed types and nested values, and a third of them replace earlier ones.
"""

import volume
from documents import FIELDS, OWN_FIELDS, REF_FIELDS, generated, generated_refs
from generated_expressions import Fields
from generated_statements import StatementGenerator
from listening_server import listening
from reference import Reference, for_alder, same_rows, samples
from scanned_tables import lowered_limits
from waiting import eventually

from alder_server.serve.standalone import StandaloneSettings
from leaf.settings import LeafSettings

SEED = 28
SEAL_ROWS = 300


def test_generated_statements_equal_the_reference(tmp_path, pytestconfig):
    documents, refs = generated(800), generated_refs(60)
    truth = Reference(documents, OWN_FIELDS, refs, REF_FIELDS)
    fields = (
        Fields({one.name: one.sql_type for one in own}, samples(truth, own, name))
        for name, own in (("docs", OWN_FIELDS), ("refs", REF_FIELDS))
    )
    generator = StatementGenerator(SEED, *fields)
    settings = StandaloneSettings(LeafSettings(seal_rows=SEAL_ROWS, merge_factor=0))
    with (
        lowered_limits(),
        listening(tmp_path, postgres=False, http=False, settings=settings) as server,
        server.connect() as connection,
    ):
        connection.create_collection("docs", key_path="id", shards=1)
        connection.create_collection("refs", shards=1)
        token = connection.append("refs", refs)
        outdated = generated(len(documents), seed=1)[::3]
        for part in (outdated + documents[:100], documents[100:650], documents[650:]):
            token |= connection.append("docs", part)
            connection.execute("SELECT count(*) FROM docs, refs", min_positions=token).fetchall()
            eventually(lambda: connection.status().shards("docs")[0].tail_rows < SEAL_ROWS, "seal")
        one, wrong = pytestconfig.getoption("--statement"), []
        for number in range(volume.size(80, 4000)) if one is None else [one]:
            statement = generator.statement(number)
            sql = for_alder(statement.template, "docs", "refs")
            if any(f":{one.name}}}" in statement.template for one in FIELDS[len(OWN_FIELDS) :]):
                continue
            rows = connection.execute(sql).fetchall()
            if not same_rows(rows, truth.rows(statement.template), statement.ordered):
                wrong.append(f"--statement {number}: {sql}")
    assert not wrong, "\n".join(wrong[:10])
