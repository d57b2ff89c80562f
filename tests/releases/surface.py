"""Alder's public surface: its Python names, commands and messages, one on each line.

    make release-surface

writes the current surface into `surfaces/`, as the snapshot of the release `alder.__version__`.
Each line is a promise to the users of that release, and `test_surface.py` checks it.

| Line | Stands for |
|---|---|
| `alder.connect: (target=..., *, timeout_s=...)` | a function or class with its parameters |
| `Connection.settings: value` | a property, field or constant |
| `alder sql --format: arrow csv ...` | an option and its values, `any` for all values |
| `alder sql argument 1: required any` | the same for an argument |
| `alder.v1.Position.source: 1 string` | a field of a message, with its number |
"""

import importlib
import inspect
import pkgutil
import sys
from collections.abc import Iterable, Iterator
from enum import Enum, EnumType
from pathlib import Path
from typing import get_args

import click
from google.protobuf.descriptor import Descriptor, FieldDescriptor

import alder.v1
from alder.cli.main import cli

SNAPSHOTS = Path(__file__).parent / "surfaces"
MODULES = ("alder", "alder.client", "alder.errors")
OTHER_NAMES = (
    ("alder.catalog.model", "CollectionSettings"),
    ("alder.catalog.index_settings", "IndexSetting"),
)
"""Names that programs also import from these modules."""
_TYPES = {
    number: name.removeprefix("TYPE_").lower()
    for name, number in vars(FieldDescriptor).items()
    if name.startswith("TYPE_")
}


def surface() -> dict[str, str]:
    """The current public surface: each name with its description."""
    return dict([*_python(), *_commands(cli, "alder"), *_messages()])


def _python() -> Iterator[tuple[str, str]]:
    found = {f"{module}.{key}": _named(module, key) for module in MODULES for key in _names(module)}
    found |= {f"{module}.{key}": _named(module, key) for module, key in OTHER_NAMES}
    for name, value in found.items():
        yield name, described(value)
    for one in _reachable(value for value in found.values() if inspect.isclass(value)):
        for key, value in sorted(_members(one).items()):
            yield f"{one.__name__}.{key}", described(value)


def _named(module: str, key: str) -> object:
    return getattr(importlib.import_module(module), key)


def _names(module: str) -> list[str]:
    """A module's ``__all__`` or, without it, the public names that the module defines."""
    content = vars(importlib.import_module(module))
    made = [key for key, value in content.items() if getattr(value, "__module__", "") == module]
    return content.get("__all__") or [key for key in made if not key.startswith("_")]


def _members(one: type) -> dict[str, object]:
    """The public members of a class, except those inherited from classes outside Alder."""
    ours = [base for base in one.__mro__ if base.__module__.startswith("alder.")]
    names = {name for base in ours for name in (*vars(base), *inspect.get_annotations(base))}
    return {
        name: inspect.getattr_static(one, name, None) for name in names if not name.startswith("_")
    }


def _reachable(classes: Iterable[type]) -> list[type]:
    """These classes, and the classes that their methods and fields return."""
    found: dict[str, type] = {}
    waiting = list(classes)
    while waiting:
        one = waiting.pop()
        if _is_ours(one) and one.__name__ not in found:
            found[one.__name__] = one
            hints = [*inspect.get_annotations(one).values(), *map(_given, _members(one).values())]
            waiting += [part for hint in hints for part in _parts(hint) if inspect.isclass(part)]
    return [found[name] for name in sorted(found)]


def _is_ours(one: type) -> bool:
    return one.__module__.startswith("alder.") and not one.__module__.startswith("alder.v1.")


def _given(member: object) -> object:
    """The return type of a method or property."""
    function = getattr(member, "fget", None) or getattr(member, "__func__", member)
    return getattr(function, "__annotations__", {}).get("return")


def _parts(hint: object) -> Iterator[object]:
    """A type hint, and the types that it is composed of."""
    yield hint
    for part in get_args(hint):
        yield from _parts(part)


def described(value: object) -> str:
    """The parameters of one of Alder's callables, with ``...`` for every default."""
    function = getattr(value, "__func__", value)
    ours = getattr(function, "__module__", "").startswith("alder")
    if not ours or not callable(function) or isinstance(function, Enum | EnumType):
        return "value"
    try:
        signature = inspect.signature(function)
    except ValueError:  # an exception with the built-in constructor
        return "(*args, **kwargs)"
    parameters = [
        one.replace(annotation=one.empty, default=one.empty if one.default is one.empty else _ANY)
        for one in signature.parameters.values()
    ]
    return str(inspect.Signature(parameters))


class _Dots:
    def __repr__(self) -> str:
        return "..."


_ANY = _Dots()


def _commands(command: click.Command, path: str) -> Iterator[tuple[str, str]]:
    """A command with its options, arguments and subcommands."""
    yield path, "command"
    context = click.Context(command, info_name=path)
    parameters = command.get_params(context)
    arguments = [one for one in parameters if isinstance(one, click.Argument)]
    for number, argument in enumerate(arguments, 1):
        yield f"{path} argument {number}", _taken(argument)
    for option in parameters:
        if isinstance(option, click.Option):
            for name in (*option.opts, *option.secondary_opts):
                yield f"{path} {name}", _taken(option)
    if isinstance(command, click.Group):
        for name in command.list_commands(context):
            below = command.get_command(context, name)
            assert below is not None
            yield from _commands(below, f"{path} {name}")


def _taken(parameter: click.Parameter) -> str:
    words = ["required"] * parameter.required
    words += ["several"] * (parameter.multiple or parameter.nargs != 1)
    if getattr(parameter, "is_flag", False):
        return " ".join([*words, "flag"])
    return " ".join([*words, *sorted(getattr(parameter.type, "choices", ["any"]))])


def _messages() -> Iterator[tuple[str, str]]:
    for module in pkgutil.iter_modules(alder.v1.__path__, "alder.v1."):
        if not module.name.endswith("_pb2"):
            continue
        file = importlib.import_module(module.name).DESCRIPTOR
        for message in file.message_types_by_name.values():
            yield from _fields(message)
        for enum in file.enum_types_by_name.values():
            for one in enum.values:
                yield f"{enum.full_name}.{one.name}", str(one.number)
        for service in file.services_by_name.values():
            for method in service.methods:
                sent = "stream " * method.client_streaming + method.input_type.full_name
                given = "stream " * method.server_streaming + method.output_type.full_name
                yield method.full_name, f"{sent} -> {given}"


def _fields(message: Descriptor) -> Iterator[tuple[str, str]]:
    for field in message.fields:
        kind = field.message_type or field.enum_type
        type_name = kind.full_name if kind else _TYPES[field.type]
        repeated = "repeated " * field.is_repeated
        yield f"{message.full_name}.{field.name}", f"{field.number} {repeated}{type_name}"
    for inner in message.nested_types:
        yield from _fields(inner)


def main() -> None:
    path = SNAPSHOTS / f"{alder.__version__}.txt"
    if path.exists():
        sys.exit(f"{path} is there, and a release does not change; raise the version first")
    SNAPSHOTS.mkdir(exist_ok=True)
    path.write_text("".join(f"{name}: {what}\n" for name, what in surface().items()))
    print(f"wrote {path}; commit it with the release")


if __name__ == "__main__":
    main()
