"""Lists and reads a table with ADBC, which uses binary COPY."""

import json
import sys

from adbc_driver_postgresql import dbapi

with dbapi.connect(sys.argv[1]) as connection, connection.cursor() as cursor:
    cursor.execute("SELECT * FROM events ORDER BY id")
    table = cursor.fetch_arrow_table()
    cursor.execute("SELECT ms / 100 FROM events WHERE id = $1", [35])
    found = {
        "bucket": cursor.fetchall(),
        "types": [str(one) for one in table.schema.types[:4]],
        "row": table.slice(7, 1).to_pylist(),
        "listed": connection.adbc_get_table_schema("events").names,
    }
print(json.dumps(found, default=str))
