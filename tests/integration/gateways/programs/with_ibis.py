"""Reads and aggregates a table with Ibis."""

import json
import sys

import ibis

connection = ibis.connect(sys.argv[1])
events = connection.table("events")
hours = (
    events.filter(events.path.contains("_"), events.ts >= "2026-03-01 00:30:00+00")
    .group_by(hour=events.ts.truncate("h"))
    .aggregate(n=ibis._.count(), mean=(ibis._.ms / 4).mean())
    .order_by("hour")
)
found = {
    "listed": "events" in connection.list_tables(),
    "shape": events.execute().shape,
    "hours": hours.execute().values.tolist(),
}
print(json.dumps(found, default=str))
