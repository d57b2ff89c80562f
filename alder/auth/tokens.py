"""Alder's tokens, ``alder_ID_SECRET``. They are too long to guess, so a quick hash hides them."""

import hashlib
import hmac
import re
import secrets
from typing import Final

from alder.v1.access_pb2 import TokenHashes

SCRAM_ITERATIONS: Final = 4_096
"""The least that RFC 7677 allows."""
_TOKEN: Final = re.compile(r"alder_([0-9a-f]{12})_[0-9a-f]{64}")


def new_token() -> str:
    """A token with 256 random bits beside its id."""
    return f"alder_{secrets.token_hex(6)}_{secrets.token_hex(32)}"


def id_of(token: str) -> str:
    """The part that is not secret; empty if the text is not one of Alder's tokens."""
    match = _TOKEN.fullmatch(token)
    return match[1] if match else ""


def digest_of(secret: str) -> bytes:
    """Comparing digests tells nothing about a secret by the time that it takes."""
    return hashlib.sha256(secret.encode(errors="surrogatepass")).digest()


def hashes_of(token: str, salt: bytes) -> TokenHashes:
    """What is stored of a token; SCRAM's keys are those of RFC 5802, section 3."""
    salted = hashlib.pbkdf2_hmac("sha256", token.encode(), salt, SCRAM_ITERATIONS)
    return TokenHashes(
        sha256=digest_of(token),
        stored_key=hashlib.sha256(hmac.digest(salted, b"Client Key", "sha256")).digest(),
        server_key=hmac.digest(salted, b"Server Key", "sha256"),
    )


def salt_of(user: str, seed: bytes) -> bytes:
    """Every name has one, so a salt does not tell whether a user exists."""
    return hmac.digest(seed, digest_of(user), "sha256")[:16]
