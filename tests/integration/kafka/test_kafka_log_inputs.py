"""Connectors and shippers on a cluster whose log is in Kafka, through kills and a split."""

import itertools
import json
import secrets

import grpc
from deployment import cluster, free_port
from http_client import Http
from source_database import source_database
from waiting import WAIT_S_MAX, eventually

from alder.client import Error
from alder.states.jobs import JobState
from alder_server.gateways.otlp.signals import LOGS


def test_every_input_arrives_once(kafka, tmp_path, request):
    server, http = cluster(tmp_path, {}, leaves=1), Http(free_port())
    log = f"kafka://{kafka.bootstrap}/{secrets.token_hex(4)}"
    for config in tmp_path.glob("*.toml"):
        config.write_text(f'log = "{log}"\n{config.read_text()}')
    server.processes["aggregator"].arguments += ["--http-port", str(http.port)]
    request.addfinalizer(server.stop)
    server.start()
    numbers, sent, file = itertools.count(), [], tmp_path / "app.txt"

    def write():
        sent.append((text := f"m{next(numbers):03}",))
        pg.sql(f"INSERT INTO rows VALUES ('{text}')")
        with file.open("a") as lines:
            lines.write(f"{text}\n")
        bulk = {"index": {"_id": text}}, {}, {"update": {"_id": text}}, {"doc": {"message": text}}
        assert not http("POST", "/bulk/_bulk", "\n".join(map(json.dumps, bulk)))["errors"]
        scope = {"log_records": [{"body": {"string_value": text}}]}
        data = LOGS.request(resource_logs=[{"scope_logs": [scope]}]).SerializeToString()
        with grpc.insecure_channel(server.target) as channel:
            channel.unary_unary(LOGS.grpc_path)(data, WAIT_S_MAX)

    def check():
        def found(name, **options):
            return db.execute(f"SELECT message FROM {name} ORDER BY 1", **options).fetchall()

        write()
        assert found("rows", min_lsn=pg.lsn(), timeout_s=WAIT_S_MAX) == sent
        for name in ("lines", "bulk", "otel_logs"):
            eventually(lambda name=name: found(name) == sent, name, Error)

    with source_database() as pg, server.connect() as db:
        pg.sql("CREATE TABLE rows (message text PRIMARY KEY)")
        file.touch()
        db.create_collection("rows", source_urls=[pg.url("rows")])
        db.create_collection("lines", source_urls=[f"file://{file}?follow=true"])
        check()
        job = db.cluster.submit(db.cluster.plan_split("rows", 0))
        write()
        eventually(lambda: db.cluster.job(job).state is JobState.DONE, "the split")
        for name in ("controller", "tailer-0", "tailer-1"):
            write()
            server.restart(name)
            eventually(lambda: db.log_end("rows"), "the log", Error)
            check()
        # A second snapshot would hide a lost state.
        assert db.log_end("rows").positions["rows"]["log", 0] == len(sent)
        db.drop_collection("rows")
        assert not pg.sql("SELECT 1 FROM pg_replication_slots")
