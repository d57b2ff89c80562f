"""Reads the TLS and SASL settings for Kafka brokers from a file that the operator provides.

The file is TOML. It has one table per list of brokers, named by that list as it is in URLs, with
properties of librdkafka. A schema registry has a table named by its URL. A value ``env:NAME`` or
``file:PATH`` stands for the content of that variable or file. It is read each time a client is
made, so that secrets need not be in this file and can be changed. Secrets are removed from every
message.
"""

import os
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from alder.common_errors import invalid
from alder.config import load_table

_ENVIRONMENT: Final = "env:"
_FILE: Final = "file:"
_HIDDEN: Final = "***"


@dataclass(frozen=True, slots=True)
class Login:
    """The properties of a client, and the ``secrets`` among them that messages must not show."""

    properties: Mapping[str, str] = field(default_factory=dict, repr=False)
    secrets: tuple[str, ...] = field(default=(), repr=False)

    def without_secrets(self, text: str) -> str:
        """The text with every secret replaced."""
        for secret in self.secrets:
            text = text.replace(secret, _HIDDEN)
        return text


def login_of(config_file: str | None, server: str) -> Login:
    """Reads the settings for a server. They are empty if there is no file or no table for it.

    Raises AlderError(INVALID_ARGUMENT) for a file or a secret that can't be read.
    """
    if config_file is None:
        return Login()
    table = load_table(Path(config_file)).get(server, {})
    if not isinstance(table, Mapping):
        raise invalid(f"{config_file}: {server!r} must be a TOML table of Kafka properties")
    properties: dict[str, str] = {}
    secrets: list[str] = []
    for name, value in table.items():
        text = value if isinstance(value, str) else str(value).lower()
        properties[name] = _resolved(text, f"{config_file}: {name} of {server!r}")
        if properties[name] and (properties[name] != text or "password" in name):
            secrets.append(properties[name])
    return Login(properties, tuple(sorted(secrets, key=len, reverse=True)))


def _resolved(text: str, where: str) -> str:
    if text.startswith(_ENVIRONMENT):
        name = text.removeprefix(_ENVIRONMENT)
        found = os.environ.get(name)
        if found is None:
            raise invalid(f"{where}: the environment has no variable {name}; set it")
        return found
    if text.startswith(_FILE):
        path = Path(text.removeprefix(_FILE))
        try:
            return path.read_text().strip()
        except OSError as error:
            raise invalid(f"{where}: can't read {path}: {error.strerror}") from error
    return text
