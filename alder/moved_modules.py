"""Keeps the modules and attributes of earlier releases available under their old names.

Modules that only servers use have moved to ``alder_common``, so their old names need the full
distribution. An old name gives the same module object as the new one.
"""

import sys
from collections.abc import Iterator, Sequence
from functools import partial
from importlib import import_module
from importlib.machinery import ModuleSpec, PathFinder
from importlib.util import find_spec
from types import ModuleType

_SUCCESSORS = {
    "alder.auth": "alder_common.auth",
    "alder.backup": "alder_common.backup",
    "alder.catalog": "alder_common.catalog",
    "alder.client.conversion": "alder.conversion alder.client",
    "alder.cluster": "alder.states alder_common.cluster",
    "alder.contract": "alder_common.interfaces alder_common.cluster alder_common.fragments "
    "alder_common.messages alder_common.records alder.conversion alder.rpc alder.states",
    "alder.kafka": "alder_common.kafka",
    "alder.rpc": "alder_common.rpc",
    "alder.runtime": "alder_common alder_common.engine alder_common.processes alder_common.s3 "
    "alder_common.host alder_common.tasks alder_common.telemetry alder.sql alder.system",
    "alder.runtime.logs": "alder_common.logs",
    "alder.runtime.store": "alder_common.store",
    "alder.sql": "alder_common.sql",
}
"""For each package of an earlier release, the packages that its modules have moved to."""
_RENAMED = {
    "alder.arrow": "alder.conversion.arrow_ipc",
    "alder.definitions": "alder.catalog.definitions",
    "alder.lag": "alder.states.lag",
    "alder.paths": "alder.catalog.paths",
    "alder.periods": "alder.catalog.periods",
    "alder.policy": "alder.catalog.policy",
    "alder.positions": "alder.catalog.positions",
    "alder.records": "alder.conversion.log_records",
    "alder.sqltext": "alder.sql.tokens",
    "alder.contract.interfaces": "alder_common.interfaces.tiers",
    "alder.runtime.s3": "alder_common.s3.access",
}
_MOVED_ATTRIBUTES = {
    "alder.catalog": {
        "alder.catalog.kafka_url": "KAFKA_SCHEME",
        "alder.catalog.model": "Collection DEBEZIUM LOG_SOURCE Node Snapshot "
        "check_collection_name next_name",
        "alder.catalog.shards": "Shard",
        "alder.catalog.sources": "SkippedRange Source SourcePartition",
    },
    "alder.client.values": {"alder.conversion.values": "Row is_hugeint rows unique_names"},
    "alder.rpc": {
        "alder.rpc.methods": "CHANNEL_OPTIONS CONNECT_MS_MAX KEEPALIVE_MS MESSAGE_BYTES_MAX Method"
    },
    "alder.conversion.sent_types": {"alder.conversion.sent_types": "types_told"},
    "alder.states.lag": {"alder.states.lag": "LOOKS_MAX"},
    "alder_common.logs.queries": {"alder.common_errors": "level_of"},
    "alder_common.traces": {"alder.rpc.traces": "EXPORT_S_MAX ON client_span"},
}
"""For each module, the modules that now have some of its released attributes."""
_RENAMED_ATTRIBUTES = {"LOOKS_MAX": "POLLS_MAX", "types_told": "declared_types"}


def keep_released_names(module_name: str) -> None:
    """Makes a module load its submodules and its moved attributes when they are first used.

    Otherwise ``alder.client.errors`` would exist only if some other module had imported it.
    """
    vars(sys.modules[module_name])["__getattr__"] = partial(load_attribute, module_name)


def load_attribute(module_name: str, name: str) -> object:
    """Imports a submodule or a moved attribute. Raises AttributeError if there is neither."""
    for home, names in _MOVED_ATTRIBUTES.get(module_name, {}).items():
        if name in names.split():
            return getattr(import_module(home), _RENAMED_ATTRIBUTES.get(name, name))
    is_public = name.isidentifier() and not name.startswith("_")
    is_package = "__path__" in vars(sys.modules[module_name])
    if is_public and is_package and find_spec(f"{module_name}.{name}"):
        return import_module(f"{module_name}.{name}")
    raise AttributeError(f"module {module_name!r} has no attribute {name!r}")


class MovedModules:
    """An import hook. It goes last, so Python asks it only for modules that it did not find."""

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Finds an old package, which is empty, or an old module, which is an alias."""
        if name not in _SUCCESSORS and not any(_find_new_names(name)):
            return None
        # Not a subclass of importlib.abc.Loader, whose import would slow down every command.
        return ModuleSpec(name, self, is_package=name in _SUCCESSORS)  # type: ignore[arg-type]

    def create_module(self, spec: ModuleSpec) -> None:
        """Lets Python create a placeholder, which :meth:`exec_module` replaces."""

    def exec_module(self, module: ModuleType) -> None:
        """Replaces the placeholder by the module under its new name. An old package stays."""
        name = module.__name__
        if name not in _SUCCESSORS:
            sys.modules[name] = import_module(next(_find_new_names(name)))
        keep_released_names(sys.modules[name].__name__)


def _find_new_names(old_name: str) -> Iterator[str]:
    package, _, module = old_name.rpartition(".")
    moved = [f"{successor}.{module}" for successor in _SUCCESSORS.get(package, "").split()]
    for new_name in [_RENAMED[old_name]] if old_name in _RENAMED else moved:
        if find_spec(new_name.partition(".")[0]) and _is_on_disk(new_name):
            yield new_name


def _is_on_disk(name: str) -> bool:
    """Does not ask this hook, so that old names never lead to other old names."""
    return PathFinder.find_spec(name, import_module(name.rpartition(".")[0]).__path__) is not None
