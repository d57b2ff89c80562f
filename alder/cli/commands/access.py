"""``alder token``, ``alder role``, ``alder user`` and ``alder whoami``."""

from collections.abc import Callable, Iterable
from dataclasses import asdict
from datetime import UTC, datetime
from functools import wraps
from pathlib import Path
from typing import Any

import click

from alder.auth.model import Grant, Right
from alder.auth.node_secret import read_secrets
from alder.auth.quotas import NO_QUOTAS, Quotas
from alder.catalog.periods import parse_period
from alder.cli.connecting import connect
from alder.cli.options import format_option, parse_size, print_json, print_table, server_option
from alder.client.access import Access

_rights = click.argument(
    "rights", nargs=-1, required=True, type=click.Choice([right.value for right in Right])
)
_on = click.option(
    "--on",
    metavar="PATTERN",
    required=True,
    help="Name of a collection, view or saved query; * matches any characters.",
)


def _connected(command: Callable[..., None]) -> Callable[..., None]:
    """Decorates a command: adds the common options, and connects to the server.

    The command receives ``connection.access`` as its first argument, and the output format as
    ``form``.
    """

    @format_option
    @server_option
    @click.option(
        "--secret-file",
        type=click.Path(path_type=Path),
        help="Authenticate with the nodes' secret, to create a first token or replace a lost one.",
    )
    @wraps(command)
    def run(server: str | None, secret_file: Path | None, **arguments: Any) -> None:
        secret = read_secrets(secret_file)[0] if secret_file else None
        with connect(server, token=secret) as connection:
            command(connection.access, **arguments)

    return run


@click.group()
def token() -> None:
    """Create, list and revoke the access tokens that authenticate users."""


@token.command("create")
@click.argument("name", metavar="USER")
@click.option("--role", "roles", multiple=True, help="Assign this role to the user; repeatable.")
@click.option(
    "--expires",
    type=parse_period,
    metavar="PERIOD",
    help="Lifetime of the token, such as 90d (default: unlimited).",
)
@click.option("--note", default="", help="What the token is for.")
@_connected
def create_token(
    access: Access, name: str, roles: tuple[str, ...], expires: int | None, note: str, form: str
) -> None:
    """Create and print an access token for USER, and create USER if it is new.

    The token can't be shown again.
    """
    made = access.create_token(name, roles, None if expires is None else expires / 1e6, note)
    if form == "json":
        print_json(made)
        return
    click.echo(made.secret)
    click.echo(
        f"created token {made.token_id} for {name}; save it now, it can't be shown again", err=True
    )


@token.command("list")
@_connected
def list_tokens(access: Access, form: str) -> None:
    """Show all tokens, without their secrets. Times are in UTC."""
    found = access.tokens()
    if form == "json":
        print_json([{k: v for k, v in asdict(one).items() if k != "secret"} for one in found])
        return
    print_table(
        ("id", "user", "created", "expires", "note"),
        (
            (one.token_id, one.user, f"{one.created:%F %R}", _expiry_text(one.expires), one.note)
            for one in found
        ),
    )


@token.command("revoke")
@click.argument("token_id", metavar="ID")
@_connected
def revoke_token(access: Access, token_id: str, form: str) -> None:
    """Delete an access token, and end the running calls that use it."""
    access.revoke_token(token_id)
    _print_done("revoked", "the token", form)


@click.group()
def role() -> None:
    """Grant and revoke the privileges of roles. The built-in role admin has all privileges."""


@role.command()
@click.argument("name", metavar="ROLE")
@_rights
@_on
@_connected
def grant(access: Access, name: str, rights: tuple[str, ...], on: str, form: str) -> None:
    """Grant privileges to ROLE, and create ROLE if it is new."""
    access.grant(name, rights, on)
    _print_done("granted", f"{', '.join(rights)} on {on} to {name}", form)


@role.command()
@click.argument("name", metavar="ROLE")
@_rights
@_on
@_connected
def revoke(access: Access, name: str, rights: tuple[str, ...], on: str, form: str) -> None:
    """Revoke privileges from ROLE. Use the same --on pattern as when they were granted."""
    access.revoke(name, rights, on)
    _print_done("revoked", f"{', '.join(rights)} on {on} from {name}", form)


@role.command("quota")
@click.argument("name", metavar="ROLE")
@click.option("--concurrent-queries", type=int, help="The most queries that run or wait at once.")
@click.option(
    "--query-time", "query_time_s", type=float, metavar="SECONDS", help="Time limit of a query."
)
@click.option(
    "--query-memory",
    "query_memory_bytes",
    type=parse_size,
    metavar="SIZE",
    help="Memory limit of a query, such as 256MiB.",
)
@click.option(
    "--append-rate",
    "append_bytes_per_s",
    type=parse_size,
    metavar="SIZE",
    help="Bytes appended per second, such as 5MB.",
)
@click.option("--collections", type=int, help="The most collections that the user may define.")
@click.option("--alerts", type=int, help="The most alerts that the user may define.")
@click.option(
    "--stored",
    "stored_bytes",
    type=parse_size,
    metavar="SIZE",
    help="Size on disk of the collections that the user may append to, such as 10GB.",
)
@_connected
def set_quotas(access: Access, name: str, form: str, **quotas: Any) -> None:
    """Set quotas for each user of ROLE, and create ROLE if it is new.

    A quota that is not given keeps its value, and 0 removes a quota.
    """
    if all(value is None for value in quotas.values()):
        raise click.UsageError("give at least one quota; `alder role list` shows the current ones")
    access.set_quotas(name, **quotas)
    _print_done("set", f"the quotas of {name}", form)


@role.command("drop")
@click.argument("name", metavar="ROLE")
@_connected
def drop_role(access: Access, name: str, form: str) -> None:
    """Delete ROLE, and remove it from all users."""
    access.drop_role(name)
    _print_done("dropped", name, form)


@role.command("list")
@_connected
def list_roles(access: Access, form: str) -> None:
    """Show all roles with their grants and quotas."""
    quotas = access.quotas()
    found = [(name, grants, quotas.get(name, NO_QUOTAS)) for name, grants in access.roles().items()]
    columns = "role", "grants", "quotas"
    if form == "json":
        print_json([dict(zip(columns, one, strict=True)) for one in found])
    else:
        rows = ((name, _grants_text(grants), _quotas_text(own)) for name, grants, own in found)
        print_table(columns, rows)


@click.group()
def user() -> None:
    """List and drop users, and change their roles."""


@user.command()
@click.argument("name", metavar="USER")
@click.argument("roles", nargs=-1, required=True)
@_connected
def assign(access: Access, name: str, roles: tuple[str, ...], form: str) -> None:
    """Assign ROLES to USER, and create USER if it is new."""
    access.assign(name, roles)
    _print_done("assigned", f"{', '.join(roles)} to {name}", form)


@user.command()
@click.argument("name", metavar="USER")
@click.argument("roles", nargs=-1, required=True)
@_connected
def unassign(access: Access, name: str, roles: tuple[str, ...], form: str) -> None:
    """Remove ROLES from USER."""
    access.unassign(name, roles)
    _print_done("unassigned", f"{', '.join(roles)} from {name}", form)


@user.command("drop")
@click.argument("name", metavar="USER")
@_connected
def drop_user(access: Access, name: str, form: str) -> None:
    """Delete USER and its access tokens.

    A view that USER published can no longer run with the privileges of USER.
    """
    access.drop_user(name)
    _print_done("dropped", name, form)


@user.command("list")
@_connected
def list_users(access: Access, form: str) -> None:
    """Show all users with their roles."""
    found = access.users().items()
    if form == "json":
        print_json([{"user": name, "roles": roles} for name, roles in found])
    else:
        print_table(("user", "roles"), ((name, ", ".join(roles)) for name, roles in found))


@click.command()
@_connected
def whoami(access: Access, form: str) -> None:
    """Show your user, roles, privileges and quotas."""
    me = access.whoami()
    if form == "json":
        print_json(
            {"user": me.user, "roles": me.roles, "grants": sorted(me.grants), "quotas": me.quotas}
        )
    elif me.user:
        row = me.user, ", ".join(me.roles), _grants_text(me.grants), _quotas_text(me.quotas)
        print_table(("user", "roles", "grants", "quotas"), [row])
    else:
        click.echo("you have all privileges: authentication is off, or you authenticated as a node")


def _print_done(verb: str, what: str, form: str) -> None:
    if form == "json":
        print_json({verb: True})
    else:
        click.echo(f"{verb} {what}")


def _grants_text(grants: Iterable[Grant]) -> str:
    rights: dict[str, list[str]] = {}
    for one in sorted(grants):
        rights.setdefault(one.pattern, []).append(one.right)
    return "; ".join(f"{', '.join(rights[pattern])} on {pattern}" for pattern in sorted(rights))


def _quotas_text(quotas: Quotas) -> str:
    return "; ".join(f"{name} {value:,}" for name, value in asdict(quotas).items() if value)


def _expiry_text(expires: datetime | None) -> str:
    if expires is None:
        return "never"
    return f"{expires:%F %R}{' (expired)' * (expires <= datetime.now(UTC))}"
