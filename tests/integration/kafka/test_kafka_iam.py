"""The login for Amazon MSK, against a real broker that requires OAUTHBEARER.

Apache Kafka can't verify the tokens of MSK, so the clients send unsigned JWTs instead.
"""

import base64
import json
import os
import time
from dataclasses import replace

import pytest
from aws_profile import aws_profile
from kafka_broker import USER, Broker
from kafka_cluster import PASSWORD, KafkaCluster
from kafka_logs import Logs, text
from log_scenario import append, create, message
from waiting import until

from alder.kafka import msk_iam

SETTINGS = {
    "sasl.enabled.mechanisms": "OAUTHBEARER",
    "listener.name.login.oauthbearer.sasl.jaas.config": (
        "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;"
    ),
}


@pytest.mark.usefixtures("kafka")
def test_every_kind_of_client_logs_in_and_renews_its_token(tmp_path, monkeypatch):
    """The log uses a producer, consumers and an admin client. Sources create theirs alike."""
    regions = []

    def unsigned(region):
        regions.append(region)
        parts = {"alg": "none"}, {"sub": USER, "iat": time.time() - 5, "exp": time.time() + 600}
        encoded = (base64.urlsafe_b64encode(json.dumps(one).encode()).decode() for one in parts)
        return ".".join(one.rstrip("=") for one in encoded) + "."

    async def scenario():
        log = await logs.writer()
        await create(log)
        await append(log, message("a"))
        assert await text(logs.reader(log), 1) == "a"
        before = len(regions)
        await until(lambda: len(regions) > before)
        assert await append(log, message("b")) == {0: 2}

    monkeypatch.setattr(msk_iam, "token", unsigned)
    monkeypatch.setattr(msk_iam, "_USED_S", 5)
    broker = Broker(tmp_path / "broker", password=PASSWORD, settings=SETTINGS)
    config = tmp_path / "kafka.toml"
    config.write_text(
        f'["{broker.login_bootstrap}"]\n"security.protocol" = "SASL_PLAINTEXT"\n'
        '"sasl.mechanism" = "AWS_MSK_IAM"\n'
    )
    try:
        broker.start()
        logs = Logs(KafkaCluster(broker.bootstrap))
        logs.url = replace(logs.url, brokers=broker.login_bootstrap, config_file=str(config))
        with aws_profile(tmp_path):
            os.environ["AWS_REGION"] = "eu-west-1"
            logs.run(scenario)
    finally:
        broker.kill()
    assert set(regions) == {"eu-west-1"}
