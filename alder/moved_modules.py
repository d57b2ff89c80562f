"""Keeps the modules of earlier releases importable under their old names.

Modules that only servers use have moved to ``alder_common``, so their old names need the full
distribution. An old name gives the same module object as the new one.
"""

import sys
from collections.abc import Iterator, Sequence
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
    "alder.contract.interfaces": "alder_common.interfaces.tiers",
    "alder.runtime.s3": "alder_common.s3.access",
}


class MovedModules:
    """An import hook. It goes last, so Python asks it only for modules that it did not find."""

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Finds an old package, which is empty, or an old module, which is an alias."""
        if name in _SUCCESSORS:
            return ModuleSpec(name, None, is_package=True)
        # Not a subclass of importlib.abc.Loader, whose import would slow down every command.
        return ModuleSpec(name, self) if any(_find_new_names(name)) else None  # type: ignore[arg-type]

    def create_module(self, spec: ModuleSpec) -> None:
        """Lets Python create a placeholder, which :meth:`exec_module` replaces."""

    def exec_module(self, module: ModuleType) -> None:
        """Replaces the placeholder by the module under its new name."""
        sys.modules[module.__name__] = import_module(next(_find_new_names(module.__name__)))


def _find_new_names(old_name: str) -> Iterator[str]:
    package, _, module = old_name.rpartition(".")
    for successor in _SUCCESSORS.get(package, "").split():
        new_name = _RENAMED.get(old_name, f"{successor}.{module}")
        if find_spec(new_name.partition(".")[0]) and _is_on_disk(new_name):
            yield new_name


def _is_on_disk(name: str) -> bool:
    """Does not ask this hook, so that old names never lead to other old names."""
    return PathFinder.find_spec(name, import_module(name.rpartition(".")[0]).__path__) is not None
