"""The server's side of SCRAM-SHA-256 (RFC 5802, RFC 7677), without channel binding.

Alder implements SCRAM itself because existing libraries support only one password per user. An
Alder user may have several access tokens, and each of them is a valid password.
"""

import hashlib
import hmac
import re
from base64 import b64decode, b64encode
from typing import Final

from alder.auth.model import ScramVerifier
from alder_server.gateways.postgres.errors import Fatal, State

MECHANISM: Final = "SCRAM-SHA-256"
_FIRST: Final = re.compile(rb"(?P<header>[ny],,)(?P<bare>n=[^,]*,r=(?P<nonce>[!-+\--~]+)(,.*)?)")
_FINAL: Final = re.compile(rb"(?P<signed>.*),p=(?P<proof>[A-Za-z0-9+/]{43}=)")


class Exchange:
    """One SCRAM login. ``challenge`` is the server's response to the client's first message."""

    def __init__(self, verifier: ScramVerifier, first: bytes, nonce: bytes) -> None:
        match = _FIRST.fullmatch(first)
        if match is None:
            raise Fatal(State.PROTOCOL_VIOLATION, "the client's first SCRAM message is malformed")
        nonces = b"r=" + match["nonce"] + nonce
        self.challenge = b"%b,s=%b,i=%d" % (nonces, b64encode(verifier.salt), verifier.iterations)
        self._keys = verifier.keys
        self._first = match["bare"]
        self._repeated = [b"c=" + b64encode(match["header"]), nonces]

    def verify(self, final: bytes) -> tuple[str, bytes] | None:
        """Checks the client's final message against each of the user's access tokens.

        Returns the matching token's id and the server signature, or None if no token matches.
        """
        match = _FINAL.fullmatch(final)
        if match is None or match["signed"].split(b",")[:2] != self._repeated:
            return None
        signed = b",".join([self._first, self.challenge, match["signed"]])
        proof = int.from_bytes(b64decode(match["proof"]))
        for keys in self._keys:
            client_key = proof ^ int.from_bytes(hmac.digest(keys.stored_key, signed, "sha256"))
            stored_key = hashlib.sha256(client_key.to_bytes(32)).digest()
            if hmac.compare_digest(stored_key, keys.stored_key):
                return keys.token_id, b"v=" + b64encode(
                    hmac.digest(keys.server_key, signed, "sha256")
                )
        return None
