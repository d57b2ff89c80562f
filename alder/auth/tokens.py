"""Creates and hashes Alder's access tokens, which have the form ``alder_ID_SECRET``.

Tokens are too long to guess, so a fast hash is enough to store them safely.
"""

import base64
import hashlib
import hmac
import re
import secrets
from typing import Final

from alder.v1.access_pb2 import TokenHashes

SCRAM_ITERATIONS: Final = 4_096
"""The minimum iteration count that RFC 7677 allows."""
_TOKEN: Final = re.compile(r"alder_([0-9a-f]{12})_[0-9a-f]{64}")
_PREFIXES: Final = "alder_", "eyJ"
"""How an access token and a JWT begin."""


def new_token() -> str:
    """Generates an access token: an id and 256 random bits."""
    return f"alder_{secrets.token_hex(6)}_{secrets.token_hex(32)}"


def id_of(token: str) -> str:
    """Returns the id inside an Alder access token, or "" for any other text. The id is public."""
    match = _TOKEN.fullmatch(token)
    return match[1] if match else ""


def in_header(authorization: str) -> str:
    """Returns the token in an Authorization header, or "".

    Basic and Elasticsearch's ApiKey have the token as the password, with any user name. Any other
    password is ignored: it may be meant for a proxy, which has a client certificate.
    """
    scheme, _, value = authorization.partition(" ")
    scheme, value = scheme.lower(), value.strip()
    if scheme == "bearer" or (scheme == "apikey" and value.startswith(_PREFIXES)):
        return value
    try:
        user, _, password = base64.b64decode(value, validate=True).decode().partition(":")
    except ValueError:
        return ""
    token = password or user
    return token if scheme in ("basic", "apikey") and token.startswith(_PREFIXES) else ""


def digest_of(secret: str) -> bytes:
    """Hashes a secret. Comparing hashes instead of secrets prevents timing attacks."""
    return hashlib.sha256(secret.encode(errors="surrogatepass")).digest()


def hashes_of(token: str, salt: bytes) -> TokenHashes:
    """Computes the hashes that the catalog stores for a token. SCRAM keys follow RFC 5802 §3."""
    salted = hashlib.pbkdf2_hmac("sha256", token.encode(), salt, SCRAM_ITERATIONS)
    return TokenHashes(
        sha256=digest_of(token),
        stored_key=hashlib.sha256(hmac.digest(salted, b"Client Key", "sha256")).digest(),
        server_key=hmac.digest(salted, b"Server Key", "sha256"),
    )


def salt_of(user: str, seed: bytes) -> bytes:
    """Derives a salt for any user name, so that the salt does not reveal whether a user exists."""
    return hmac.digest(seed, digest_of(user), "sha256")[:16]
