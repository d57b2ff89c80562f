"""A plain HTTP client that holds every answer against the OpenAPI file."""

import http.client
import json
import re
import ssl
from contextlib import closing
from dataclasses import dataclass
from importlib.resources import files

import jsonschema
from waiting import WAIT_S_MAX

OPENAPI = json.loads((files("alder_server.gateways.http") / "openapi.json").read_text())
ENDLESS = "SELECT sum(hash(range)) FROM range(1000000000000)"
_FOREIGN = re.compile(r"/v1/(logs|traces)|/(?!v1/|console/).*")
"""The paths of OTLP and of Elasticsearch, which have their own formats."""


@dataclass
class Answer:
    status: int
    headers: http.client.HTTPMessage
    body: bytes

    def __getitem__(self, name: str):
        return json.loads(self.body)[name]


@dataclass
class Http:
    port: int
    token: str = ""
    tls: ssl.SSLContext | None = None

    def connection(self) -> http.client.HTTPConnection:
        address = {"host": "127.0.0.1", "port": self.port, "timeout": WAIT_S_MAX}
        if self.tls:
            return http.client.HTTPSConnection(**address, context=self.tls)
        return http.client.HTTPConnection(**address)

    def __call__(self, method: str, path: str, body=None, **headers: str) -> Answer:
        if isinstance(body, dict):
            body, headers["content_type"] = json.dumps(body), "application/json"
        if self.token:
            headers["authorization"] = f"Bearer {self.token}"
        with closing(self.connection()) as connection:
            sent = {name.replace("_", "-"): value for name, value in headers.items()}
            connection.request(method, path, body.encode() if isinstance(body, str) else body, sent)
            response = connection.getresponse()
            answer = Answer(response.status, response.headers, response.read())
        _compare(method, path.partition("?")[0], answer)
        return answer

    def rows(self, sql: str, **members) -> list[tuple]:
        answer = self("POST", "/v1/query", {"sql": sql, **members})
        assert answer.status == 200, answer.body
        return [tuple(row.values()) for row in answer["rows"]]


def _compare(method: str, path: str, answer: Answer) -> None:
    if _FOREIGN.fullmatch(path):
        return
    if answer.status >= 400:
        declared = OPENAPI["components"]["responses"]["Error"]
    elif path.startswith("/v1/") and path != "/v1/openapi.json":
        paths = OPENAPI["paths"]
        [known] = [one for one in paths if re.fullmatch(re.sub(r"{\w+}", "[^/]+", one), path)]
        declared = paths[known][method.lower()]["responses"][str(answer.status)]
    else:
        return
    if schema := declared["content"][answer.headers.get_content_type()].get("schema"):
        jsonschema.Draft202012Validator(schema).validate(json.loads(answer.body))
