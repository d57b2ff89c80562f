"""Loads pgcli's completions, as it does after connecting, and runs a statement."""

import json
import sys

from pgcli.completion_refresher import CompletionRefresher
from pgcli.pgcompleter import PGCompleter
from pgcli.pgexecute import PGExecute
from pgspecial.main import PGSpecial

executor, completer = PGExecute(dsn=sys.argv[1]), PGCompleter()
for refresh in CompletionRefresher.refreshers.values():
    refresh(completer, executor)
found = {"columns": [one.strip('"') for one in completer.dbmetadata["tables"]["public"]["events"]]}
for sql in ("SELECT count(*) FROM events", r"\d events"):
    [(_, rows, *_)] = executor.run(sql, PGSpecial())
    found[sql] = [row[0] for row in rows]
print(json.dumps(found))
