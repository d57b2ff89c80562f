"""The code that combines Alder's tiers: server startup, gateways and offline tools.

This is the only package that imports more than one tier.
"""

import sys
from importlib.util import find_spec
from pathlib import Path


def _prefer_own_tiers() -> None:
    """Makes sure that a user's module, such as ``leaf.py``, does not shadow one of Alder's tiers.

    If a tier is shadowed, Alder's folder is put first on the import path, which worker processes
    inherit. Otherwise the import path is left unchanged.
    """
    root = Path(__file__).parents[1]
    for tier in ("aggregator", "controller", "leaf", "tailer"):
        found = find_spec(tier)
        if found is None or found.origin != str(root / tier / "__init__.py"):
            sys.path.insert(0, str(root))
            return


_prefer_own_tiers()
