"""Connection startup: TLS negotiation, protocol version and authentication."""

import secrets
from typing import Final

from pygwire import messages
from pygwire.constants import StartupRequestCode as Code

from alder.auth.model import NO_CREDENTIALS, Credentials
from alder.common_errors import ignoring
from alder.errors import Reason
from alder_common.rpc.caller import CREDENTIALS
from alder_server.gateways.backend import Backend, Login, common_name
from alder_server.gateways.postgres import scram
from alder_server.gateways.postgres.errors import Fatal, State
from alder_server.gateways.postgres.wire import LOGIN_BYTES_MAX, Wire, decoded

JWT_USER: Final = "jwt"
"""The user name for logging in with a JWT.

The JWT is sent as a cleartext password, because SCRAM can't verify it.
"""


async def opening(wire: Wire, backend: Backend) -> messages.StartupMessage | messages.CancelRequest:
    """Negotiates encryption and protocol version. Returns the startup or cancel message."""
    offers: set[int] = {Code.SSL_REQUEST, Code.GSSENC_REQUEST}
    while (code := int.from_bytes((payload := await wire.first_message())[:4])) in offers:
        offers.remove(code)
        if code == Code.SSL_REQUEST and backend.tls is not None:
            await wire.start_tls(backend.tls())
        else:
            wire.transport.write(b"N")
    if code == Code.CANCEL_REQUEST:
        # Many clients send cancel requests without TLS, even if their session uses it.
        return decoded(messages.CancelRequest, payload)
    if code >> 16 != Code.V3_0 >> 16:
        raise Fatal(
            State.NOT_SUPPORTED, "this port supports only version 3 of the PostgreSQL protocol"
        )
    if backend.tls is not None and not _is_encrypted(wire):
        raise Fatal(State.NOT_AUTHORIZED, "this server needs TLS; connect with sslmode=verify-full")
    startup = decoded(messages.StartupMessage, payload)
    extensions = [name for name in startup.params if name.startswith("_pq_.")]
    if extensions or code != Code.V3_0:
        wire.send(messages.NegotiateProtocolVersion(Code.V3_0, extensions))
    return startup


async def log_in(wire: Wire, login: Login, user: str) -> str:
    """Authenticates the client, sets ``CREDENTIALS``, and returns the user.

    An unknown user and a wrong password cause the same error.
    """
    has_certificate = user and user == common_name(wire.transport)
    if has_certificate and await _user_of(login, Credentials(certificate=user)):
        return user
    if user == JWT_USER:
        credentials, proof = await _by_password(wire), None
    else:
        credentials, proof = await _by_scram(wire, login, user)
    name = await _user_of(login, credentials)
    if name is None:
        raise Fatal(
            State.WRONG_PASSWORD,
            "password authentication failed; the password must be a valid access token of this "
            f"user. To use a JWT as the password, connect with the user name {JWT_USER}",
        )
    if proof is not None:
        wire.send(messages.AuthenticationSASLFinal(proof))
    return name


async def _user_of(login: Login, credentials: Credentials) -> str | None:
    """Returns the name of the user that the credentials identify.

    Returns None if the credentials are invalid, or belong to a cluster node instead of a user.
    """
    CREDENTIALS.set(credentials)
    with ignoring(Reason.UNAUTHENTICATED):
        identity = await login.authenticate("postgres login")
        return None if identity.node else identity.user
    return None


async def _by_password(wire: Wire) -> Credentials:
    if not _is_encrypted(wire):
        raise Fatal(
            State.NOT_AUTHORIZED, "a JWT is accepted only over TLS, and this server has TLS off"
        )
    answer = await _ask(wire, messages.AuthenticationCleartextPassword(), messages.PasswordMessage)
    return Credentials(answer.password) if isinstance(answer.password, str) else NO_CREDENTIALS


async def _by_scram(wire: Wire, login: Login, user: str) -> tuple[Credentials, bytes | None]:
    offer = messages.AuthenticationSASL([scram.MECHANISM])
    first = await _ask(wire, offer, messages.SASLInitialResponse)
    if first.mechanism != scram.MECHANISM:
        raise Fatal(
            State.PROTOCOL_VIOLATION, f"unsupported authentication mechanism; use {scram.MECHANISM}"
        )
    nonce = secrets.token_urlsafe(18).encode()
    exchange = scram.Exchange(login.scram_verifier(user), first.data, nonce)
    challenge = messages.AuthenticationSASLContinue(exchange.challenge)
    proven = exchange.verify((await _ask(wire, challenge, messages.SASLResponse)).data)
    if proven is None:
        return NO_CREDENTIALS, None
    token_id, proof = proven
    return Credentials(proven_token_id=token_id), proof


async def _ask[M: messages.PGMessage](
    wire: Wire, question: messages.PGMessage, answer: type[M]
) -> M:
    wire.send(question)
    await wire.flush()
    kind, payload = await wire.message(LOGIN_BYTES_MAX)
    if kind != b"p":
        raise Fatal(State.NOT_AUTHORIZED, "log in first; use an access token as the password")
    return decoded(answer, payload)


def _is_encrypted(wire: Wire) -> bool:
    return wire.transport.get_extra_info("ssl_object") is not None
