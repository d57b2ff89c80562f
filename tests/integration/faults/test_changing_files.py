"""A collection equals its sources while their files change, or its queries are refused."""

import pytest
from changing_files import KINDS, Scenario
from deployment import standalone


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    settings = {"discovery_interval_s": 0.1, "discovery_settle_s": 0.02}
    deployment = standalone(tmp_path_factory.mktemp("server"), {}, 2, settings)
    deployment.start()
    yield deployment
    deployment.stop()


@pytest.mark.parametrize("choice", ["keep", "delete"])
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize(
    "seed",
    range(int(__import__("os").environ.get("S0", 0)), int(__import__("os").environ.get("S1", 1))),
)
def test_any_jobs_in_any_order(server, tmp_path, seed, kind, choice):
    Scenario(server, tmp_path, seed, kind, choice).run(10)
