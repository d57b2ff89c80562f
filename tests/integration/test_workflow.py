"""The GitHub workflow is valid, and gives `.ci/run` what it needs. No test runs it on GitHub."""

import subprocess
from pathlib import Path

import pytest
import yaml
from conda_forge import installed
from jvm import ToolsMissing
from manual import ROOT

WORKFLOW = ROOT / ".github/workflows/ci.yml"


def actionlint(path: Path) -> subprocess.CompletedProcess[str]:
    try:
        program = installed("actionlint", "1.7.12") / "actionlint"
    except ToolsMissing as error:
        pytest.skip(f"WORKFLOW TESTS SKIPPED: there is no actionlint: {error}")
    return subprocess.run([program, path], capture_output=True, text=True)


def test_actionlint_accepts_the_workflow_and_rejects_a_misspelling(tmp_path):
    checked = actionlint(WORKFLOW)
    assert checked.returncode == 0, checked.stdout + checked.stderr
    misspelled = tmp_path / "ci.yml"
    misspelled.write_text(WORKFLOW.read_text().replace("github.event_name", "github.event_nam"))
    assert '"event_nam" is not defined' in actionlint(misspelled).stdout


def test_each_event_runs_the_script_once_with_the_history_and_without_write_access():
    workflow = yaml.load(WORKFLOW.read_text(), yaml.BaseLoader)
    checkout, *steps = workflow["jobs"]["test"]["steps"]
    commands = {
        event: [step["run"] for step in steps if f"== '{event}'" in step.get("if", "")]
        for event in workflow["on"]
    }
    assert commands == {
        "push": [".ci/run"],
        "pull_request": [".ci/run"],
        "schedule": [".ci/run --all"],
        "workflow_dispatch": [".ci/run --all"],
    }
    assert checkout["with"] == {"fetch-depth": "0", "persist-credentials": "false"}
    assert workflow["permissions"] == {"contents": "read"}
