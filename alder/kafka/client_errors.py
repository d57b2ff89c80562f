"""Keeps the connection errors of Kafka clients, to explain why a call failed.

A call that gets no answer only says that it timed out. The reason (a bad certificate, a wrong
login, no server at that port) comes separately, once, through the client's ``error_cb``.
"""

from typing import Final

from confluent_kafka import KafkaError

_OF_SETTINGS: Final = frozenset({KafkaError._SSL, KafkaError._AUTHENTICATION})


class Complaints:
    """The last connection error of all clients of the same brokers. For use from any thread."""

    def __init__(self) -> None:
        self._last: KafkaError | None = None

    @property
    def of_settings(self) -> bool:
        """True if the error may be gone for a new client with other settings."""
        return self._last is not None and self._last.code() in _OF_SETTINGS

    def heard(self, error: KafkaError) -> None:
        """Notes an error. Pass this to a client as ``error_cb``."""
        # "All brokers down" comes after the errors of single brokers, which say more.
        if error.code() != KafkaError._ALL_BROKERS_DOWN:
            self._last = error

    def answered(self) -> None:
        """Forgets the error, because the brokers have answered."""
        self._last = None

    def beside(self, why: str) -> str:
        """Why a call failed, with the last connection error if there is one."""
        return why if self._last is None else f"{why} ({self._last.str()})"
