"""Adds sources to a collection, at a user's request or because topics match a pattern.

Stored positions refer to a source by its name, so a name is never reused, not even one of
the ``removed`` sources.
"""

import re
from collections.abc import Sequence
from dataclasses import replace

from alder.catalog.kafka_url import TopicUrl, with_topic
from alder.catalog.sources import Source
from alder.errors import AlderError, Reason
from controller.collections.requests import check_urls, new_source

Sources = tuple[Source, ...]


def with_urls(
    sources: Sources, urls: Sequence[str], removed: Sequence[str], within: Sequence[str]
) -> Sources:
    """Adds a source for each URL. Raises AlderError: INVALID_ARGUMENT, LIMIT, ALREADY_EXISTS."""
    check_urls(urls)
    for known in sources:
        if known.url in urls:
            raise AlderError(
                Reason.ALREADY_EXISTS,
                f"{known.url} is read already, as the source {known.name}; leave this URL out",
            )
    for url in urls:
        sources += (new_source(url, sources, removed, within),)
    return sources


def with_topics(
    sources: Sources, listed: Source, topics: Sequence[str], removed: Sequence[str]
) -> Sources:
    """Adds a source for each new Kafka topic that matches a topic pattern.

    The argument ``listed`` is the source that contains the pattern. ``topics`` are all topics on
    its brokers. A topic is skipped if another source already reads it from the same brokers. In the
    result, the pattern's source has a flag which shows that its topics have been listed. Raises
    AlderError(INVALID_ARGUMENT) if ``listed`` is not a Kafka source.
    """
    url = TopicUrl.parse(listed.url)
    read = (TopicUrl.parse(one.url) for one in sources if one.is_topic)
    new = set(topics) - {one.topic for one in read if one.brokers == url.brokers}
    by_name = {one.name: one for one in sources} | {listed.name: replace(listed, listed=True)}
    for topic in sorted(filter(url.matches, new)):
        name = re.sub(r"\W", "_", f"{listed.name}_{topic}")
        while name in by_name or name in removed:
            name += "_"
        own_url = with_topic(listed.url, topic)
        by_name[name] = replace(listed, name=name, url=own_url, found_by=listed.name)
    return tuple(by_name.values())
