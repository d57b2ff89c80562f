"""Takes the messages of one append call to the group commit, or hands the call to a commit."""

from collections.abc import AsyncIterator
from functools import partial

from alder.common_errors import invalid
from alder.conversion.log_records import request_bytes
from alder.errors import AlderError, Reason
from alder.v1 import log_pb2
from alder_common.rpc.caller import IDENTITY
from alder_log.appending import ANY_PARTITION, AppendCall, Payload, Submission, payloads, table_of
from alder_log.commits.call import CommitCall
from alder_log.commits.edits import awaiting_edits
from alder_log.parts import LogParts
from alder_log.producers import connector_key, producer_key
from alder_log.repeats import Repeats
from alder_log.topics import Topic, TopicSpec


async def run_append(
    log: LogParts, requests: AsyncIterator[log_pb2.AppendRequest]
) -> log_pb2.AppendResponse:
    """Responds when all records are durable. Raises AlderError."""
    call = AppendCall(log.settings.call_bytes_max)
    topic: Topic | None = None
    name = ""
    try:
        async for request in requests:
            if request.HasField("commit"):
                if topic is None:
                    return await CommitCall(log).run(request, aiter(requests))
                raise invalid("the field commit must be in all messages of a call, or in none")
            log.topics.check_open()
            if topic is None:
                if (name := request.topic) in log.topics.paused:
                    await log.topics.wait_until_resumed(name)
                topic = log.topics.get(name)
                log.topics.running_appends[call] = name
            elif request.topic not in ("", name):
                raise invalid(
                    f"an append call can write to only one topic, not to {name} and "
                    f"{request.topic}; use a separate call for each topic"
                )
            elif topic.spec.name != name:
                message = f"{name} was renamed during the append"
                raise AlderError(Reason.IDENTITY_CHANGED, message)
            await _submit(log, call, topic, request)
        await call.budget.emptied()
    finally:
        log.topics.running_appends.pop(call, None)
    call.check()
    await call.inspect(None, 0)
    return call.response()


def _check_open(log: LogParts, topic: Topic, request: log_pb2.AppendRequest) -> None:
    """Raises the error with which the topic refuses an append, if there is one."""
    name = topic.spec.name
    if refusal := log.topics.refusal(name) or log.store_refusal():
        raise refusal.with_traceback(None)
    if topic.awaits_edits:
        raise awaiting_edits()
    if log.topics.get(name) is not topic or (
        request.topic_id and request.topic_id != str(topic.spec.topic_id)
    ):
        raise AlderError(Reason.IDENTITY_CHANGED, f"{name} was dropped and created again")


async def _submit(
    log: LogParts, call: AppendCall, topic: Topic, request: log_pb2.AppendRequest
) -> None:
    _check_open(log, topic, request)
    if request.partition == ANY_PARTITION:
        partition = topic.partition_for(request_bytes(request))
    else:
        partition = topic.partition(request.partition)
    if (sequence := request.sequence) < 0:
        raise invalid("the sequence number must not be negative")
    batches = payloads(request, log.settings)
    producer = await _producer_of(log, topic.spec, request, batches)
    state = request.connector_state if request.HasField("connector_state") else None
    for payload in batches:
        await call.budget.take(payload.size_bytes)
        call.check()
        entry = Submission(call, partition, payload, producer, sequence, state)
        await log.queue.submit(entry, request.producer if producer and state is None else "")
        sequence += payload.records
        # A connector has no sender to report to.
        if (inspector := log.hooks.inspector) and state is None:
            inspection = inspector(topic.spec.name, payload.content)
            await call.inspect(inspection, payload.records)


async def _producer_of(
    log: LogParts, spec: TopicSpec, request: log_pb2.AppendRequest, batches: list[Payload]
) -> bytes:
    """Returns the key of the calling user's producer; empty for an anonymous append."""
    if request.HasField("connector_state"):
        return connector_key(spec.key, request.producer)
    if not request.producer or not batches:
        return b""
    key = producer_key(spec.key, request.producer, IDENTITY.get().user)
    ownerless, producers = producer_key(spec.key, request.producer), log.writes.producers
    if key not in producers and ownerless in producers:
        earlier = producers.get(ownerless)
        repeats = Repeats(log.reads, producers, spec, request.producer, ownerless)
        await repeats.check_ownerless(request.sequence, table_of(batches))
        await log.exclusively(partial(log.writes.adopt, key, earlier))
    return key
