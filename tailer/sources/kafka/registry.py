"""Fetches schemas from a schema registry by their ids. An id always refers to the same schema.

The client is imported only when needed: with its dependencies, it takes longer to import than the
rest of the tailer.
"""

from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Final

from alder.catalog.kafka_url import without_login
from alder.common_errors import invalid, unavailable
from alder_common.kafka.logins import login_of

if TYPE_CHECKING:
    from confluent_kafka.schema_registry import Schema

PayloadDecoder = Callable[[bytes], bytes]
"""Converts a Kafka value, including its schema id header, to JSON text.

Raises ValueError if the value does not match the schema.
"""
HEADER_BYTES: Final = 5
"""The size of the header before the payload: a zero byte and the schema id."""
_NOT_FOUND: Final = 404
_REFERENCES_MAX: Final = 1_000


class SchemaUnknown(Exception):
    """The registry does not have the requested schema, or that schema can't be parsed."""


class SchemaRegistry:
    """A caching client for one schema registry."""

    def __init__(self, url: str, config_file: str | None, timeout_s: float) -> None:
        """Raises AlderError(INVALID_ARGUMENT) for an invalid login."""
        from confluent_kafka.schema_registry import SchemaRegistryClient

        self._url = without_login(url)
        login = login_of(config_file, url)
        try:
            self._client = SchemaRegistryClient(
                {"url": url, "timeout": timeout_s, "max.retries": 0, **login.properties}
            )
        except (ValueError, TypeError) as error:
            why = without_login(login.without_secrets(str(error)))
            raise invalid(
                f"can't create a client for the schema registry {self._url}: {why}"
            ) from error

    def schema(self, number: int, form: str | None = None) -> Schema:
        """Fetches the schema with this id, as text or in the format given by ``form``.

        Raises SchemaUnknown, and AlderError(UNAVAILABLE) if the registry does not respond.
        """
        return self._fetch(f"schema {number}", lambda: self._client.get_schema(number, fmt=form))

    def referenced(self, schema: Schema, form: str | None = None) -> Iterator[tuple[str, Schema]]:
        """Yields the name and schema of everything that a schema references, transitively.

        Each schema is yielded after its own dependencies. Raises SchemaUnknown if a reference is
        missing or there are too many, and AlderError(UNAVAILABLE) if the registry does not respond.
        """
        return self._walked(schema, form, set())

    def _walked(
        self, schema: Schema, form: str | None, known: set[str]
    ) -> Iterator[tuple[str, Schema]]:
        for one in schema.references or ():
            name, subject, version = one.name, one.subject, one.version
            if name is None or subject is None or version is None or name in known:
                continue
            if len(known) >= _REFERENCES_MAX:
                raise SchemaUnknown(f"a schema refers to more than {_REFERENCES_MAX} others")
            known.add(name)
            found = self._version(subject, version, form)
            yield from self._walked(found, form, known)
            yield name, found

    def _version(self, subject: str, version: int, form: str | None) -> Schema:
        return self._fetch(
            f"version {version} of {subject}",
            lambda: self._client.get_version(subject, version, fmt=form).schema,
        )

    def _fetch(self, what: str, ask: Callable[[], Schema]) -> Schema:
        from confluent_kafka.schema_registry.error import SchemaRegistryError
        from httpx2 import HTTPError

        try:
            return ask()
        except (SchemaRegistryError, OSError, HTTPError) as error:
            if isinstance(error, SchemaRegistryError) and error.http_status_code == _NOT_FOUND:
                raise SchemaUnknown(f"the schema registry has no {what}") from error
            message = f"can't fetch {what} from the schema registry {self._url}: {error!s}"
            raise unavailable(message) from error
