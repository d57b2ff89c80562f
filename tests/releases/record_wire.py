"""Records the bytes that the nodes of the last release exchange with a leaf, once per release.

    PYTHONPATH=tests/integration/support:deploy/dev python tests/releases/record_wire.py

Each line of a recording is a response, with the number, the method and the request of its call.
"""

import lzma
import tempfile
from pathlib import Path

from deployment import cluster
from released_program import COMMITS, QUESTIONS, WIRE, document, program_in, unpack_release

RECORDER = """
import functools, itertools, json, grpc.aio
calls, lines = itertools.count(), open({path!r}, "a", buffering=1)

class Recorder(grpc.aio.ServerInterceptor):
    async def intercept_service(self, continuation, details):
        handler, call = await continuation(details), [next(calls), details.method]
        if not details.method.endswith(("/Watch", "/Apply", "/Positions", "/Execute")):
            return handler

        def received(data):
            call.append(data.hex())
            return handler.request_deserializer(data)

        def sent(message):
            data = handler.response_serializer(message)
            lines.write(json.dumps([*call, data.hex()]) + "\\n")
            return data

        return handler._replace(request_deserializer=received, response_serializer=sent)

grpc.aio.server = functools.partial(grpc.aio.server, interceptors=[Recorder()])
"""


def record(root: Path) -> bytes:
    assert unpack_release(root / "release", COMMITS[-1])
    nodes, recorder = cluster(root, {}, 1, 1), RECORDER.format(path=str(root / "lines"))
    for name, process in nodes.processes.items():
        process.fresh = True
        process.program = program_in(root / "release", recorder * (name != "aggregator"))
    try:
        nodes.start()
        with nodes.connect() as connection:
            for name, key in (("events", ""), ("latest", "k")):
                connection.create_collection(name, key_path=key, shards=2, log_partitions=1)
                for begin in (0, 60):
                    token = connection.append(name, list(map(document, range(begin, begin + 60))))
                for question in QUESTIONS:
                    connection.execute(question.format(name), min_positions=token).fetchall()
        return (root / "lines").read_bytes()
    finally:
        nodes.stop()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        (WIRE / f"{COMMITS[-1]}.jsonl.xz").write_bytes(lzma.compress(record(Path(scratch))))
