"""Creates a dataset and chart data through Superset's API, and stops a query as SQL Lab does."""

import json
import sys
import time
from concurrent.futures import ThreadPoolExecutor

from flask_migrate import upgrade
from superset.app import create_app

app = create_app()
app.config["WTF_CSRF_ENABLED"] = False
with app.app_context():
    from superset import appbuilder, db, security_manager
    from superset.models.core import Database

    upgrade()
    appbuilder.add_permissions(update_perms=True)
    security_manager.sync_role_definitions()
    role = security_manager.find_role("Admin")
    security_manager.add_user("admin", "a", "b", "admin@example.com", role, "secret")
    db.session.commit()

client, headers = app.test_client(), {}


def post(path, **body):
    response = client.post(f"/api/v1/{path}", json=body, headers=headers)
    assert response.status_code < 300, response.text
    return response.json


login = post("security/login", username="admin", password="secret", provider="db")
headers["Authorization"] = f"Bearer {login['access_token']}"
database = post("database/", database_name="alder", sqlalchemy_uri=sys.argv[1])["id"]
dataset = post("dataset/", database=database, schema="public", table_name="events")["id"]
found = {}
for grain in ("PT30M", "PT1H", "P1W"):
    axis = {"timeGrain": grain, "columnType": "BASE_AXIS", "sqlExpression": "ts", "label": "ts"}
    filters = [
        {"col": "ts", "op": "TEMPORAL_RANGE", "val": "2026-03-01T00:20:00 : 2026-03-01T01:20:00"},
        {"col": "path", "op": "IN", "val": ["a_b"]},
    ]
    query = {"columns": [axis], "metrics": ["count"], "filters": filters}
    chart = post("chart/data", datasource={"id": dataset, "type": "table"}, queries=[query])
    found[grain] = [n for _, n in sorted(tuple(one.values()) for one in chart["result"][0]["data"])]

with app.app_context(), ThreadPoolExecutor(1) as thread:
    model = db.session.get(Database, database)
    with model.get_raw_connection() as first, model.get_raw_connection() as second:
        pid = model.db_engine_spec.get_cancel_query_id(first.cursor(), None)
        endless = "SELECT sum(g) FROM generate_series(1, 1000000000000) g"
        running = thread.submit(first.cursor().execute, endless)
        while not running.done():
            assert model.db_engine_spec.cancel_query(second.cursor(), None, pid)
            time.sleep(0.1)
        found["stopped"] = "cancelled" in str(running.exception())
print(json.dumps(found))
