"""Runs the shipped alert rules on failures that make their series disappear."""

import shutil
import subprocess
from pathlib import Path

import pytest
import yaml
from manual import ROOT

ALWAYS = "1x60"
"""One sample a minute, for an hour."""
FORGOTTEN = "1 0x5 stale"
"""A node that dies, and that the controller removes five minutes later."""
PARTITION = 'collection="events",source="log",partition="0"'
TAILER = 'alder_node_live{node_id="t",role="tailer"}'
AGGREGATOR = 'alder_node_live{node_id="a",role="aggregator"}'
BUILD = 'alder_build_info{node_id="controller"}'
REVISION = "alder_catalog_revision{}"
LAG = f"alder_tailer_lag_seconds{{{PARTITION}}}"
HEALTHY = {
    "up{}": ALWAYS,
    BUILD: ALWAYS,
    REVISION: ALWAYS,
    TAILER: ALWAYS,
    AGGREGATOR: ALWAYS,
    f'alder_tailer_state{{{PARTITION},state="reading"}}': ALWAYS,
    f"alder_tailer_lag_records{{{PARTITION}}}": "1000x60",
    LAG: ALWAYS,
}
CASES = {
    "healthy": ({}, None),
    "alder serve": (
        {AGGREGATOR: "_", BUILD: "_", 'alder_build_info{node_id="serve"}': ALWAYS},
        None,
    ),
    "replaced tailer": ({TAILER: FORGOTTEN, TAILER.replace('"t"', '"new"'): ALWAYS}, None),
    "dead tailer": ({TAILER: "1 0x60"}, "AlderNoTailer"),
    "forgotten tailer": ({TAILER: FORGOTTEN}, "AlderNoTailer"),
    "forgotten aggregator": ({AGGREGATOR: FORGOTTEN}, "AlderNoAggregator"),
    "no leader": (dict.fromkeys((REVISION, TAILER, AGGREGATOR), "1 stale"), "AlderNoController"),
    "no targets": (dict.fromkeys(HEALTHY, "1 stale"), "AlderNoTargets"),
    "growing slot": (
        {f"alder_tailer_backlog_bytes{{{PARTITION}}}": "2e9x60"},
        "AlderSourceBacklog",
    ),
    "broken alert": ({'alder_problem{part="alert a",state="failed"}': ALWAYS}, "AlderAlertBroken"),
    "waiting erasure": ({'alder_problem{part="erasure 1"}': ALWAYS}, "AlderDataProblem"),
    "no backup": ({"alder_backup_timestamp_seconds{}": "0x60"}, None),
    "recent backup": ({"alder_backup_timestamp_seconds{}": "1x60"}, None),
    "known lag": ({LAG: "400x60"}, "AlderSourceLags"),
    "backlog of a restarted tailer": ({LAG: "400x5 stale"}, "AlderSourceLags"),
}


@pytest.mark.parametrize(("series", "alert"), CASES.values(), ids=CASES)
def test_the_alert_that_fires_after_half_an_hour(series, alert, tmp_path: Path) -> None:
    if shutil.which("promtool") is None:
        pytest.skip("MONITORING TESTS SKIPPED: they need promtool")
    inputs = [
        {"series": name.replace("{", '{job="alder",'), "values": values}
        for name, values in (HEALTHY | series).items()
    ]
    firing = {
        "expr": 'count by (alertname) (ALERTS{alertstate="firing"})',
        "eval_time": "30m",
        "exp_samples": [{"labels": f'{{alertname="{alert}"}}', "value": 1}] if alert else [],
    }
    test = {"interval": "1m", "input_series": inputs, "promql_expr_test": [firing]}
    rules = [str(ROOT / "deploy/monitoring/alerts.yml")]
    (tmp_path / "test.yml").write_text(yaml.dump({"rule_files": rules, "tests": [test]}))
    line = ["promtool", "test", "rules", tmp_path / "test.yml"]
    ran = subprocess.run(line, capture_output=True, text=True)
    assert ran.returncode == 0, ran.stdout + ran.stderr
