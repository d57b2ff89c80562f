"""Decides where a sink may send, because the server writes there with its own credentials."""

import re
from typing import Final

from alder.auth.model import ALL, Identity, Right
from alder.catalog.kafka_url import KAFKA_SCHEME, TopicUrl, is_pattern
from alder.common_errors import forbidden, invalid, unsupported

ROW_KEY: Final = "row_key"
"""The key of a collection that gets the rows of a sink with a key."""
_FOLDER: Final = re.compile(r"(\w[\w.=-]{0,99}/){1,8}", re.ASCII)
"""No part begins with a dot or is empty, so a name can't leave the directory."""


def is_topic(target: str) -> bool:
    """True if a sink's target is a Kafka topic."""
    return target.startswith(KAFKA_SCHEME)


def is_folder(target: str) -> bool:
    """True if a sink's target is a local folder, or one in S3."""
    return target.endswith("/") and not is_topic(target)


class Destinations:
    """The topics and the folder that the operator allows. Methods raise AlderError."""

    def __init__(self, topics: str | None, export_to: str | None) -> None:
        """The arguments are the settings ``sink_topics`` and ``export_to``."""
        self._topics = [TopicUrl.parse(entry) for entry in (topics or "").split()]
        self.root: Final = export_to.removesuffix("/") + "/" if export_to else ""

    def checked_url(self, url: str) -> str:
        """Returns the URL of a topic or folder in its normal form, if it is allowed."""
        if not is_topic(url):
            return self._checked_folder(url)
        topic = TopicUrl.parse(url)
        if "?" in url or is_pattern(url):
            raise invalid("a sink writes JSON to one topic; write kafka://HOST:PORT/TOPIC")
        if not any(
            one.brokers == topic.brokers and one.matches(topic.topic) for one in self._topics
        ):
            raise forbidden(
                f"sinks to {url} are not allowed; ask an operator to add it to the aggregator's "
                "setting sink_topics"
            )
        return f"{KAFKA_SCHEME}{topic.brokers}/{topic.topic}"

    def check(self, who: Identity, target: str, has_key: bool) -> None:
        """Checks that a user may send to a target now."""
        if is_topic(target) or is_folder(target):
            self.checked_url(target)
        else:
            for right in (Right.APPEND, *[Right.DELETE, Right.QUERY] * has_key):
                who.require(right, target)
        if is_folder(target):
            who.require(Right.OPERATE, ALL)  # As for COPY TO.

    def _checked_folder(self, url: str) -> str:
        if not self.root:
            raise unsupported(
                "sinks to folders are off; set export_to in the aggregator's settings"
            )
        name = url.removeprefix(self.root).removesuffix("/") + "/"
        if not _FOLDER.fullmatch(name):
            raise forbidden(f"a sink's folder must be in {self.root}, with a name like 'orders/'")
        return self.root + name
