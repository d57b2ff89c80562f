"""Everything that composes the tiers or stands in front of them: servers, gateways, offline tools.

This is the only package that imports more than one tier.
"""

import sys
from importlib.util import find_spec
from pathlib import Path


def _prefer_own_tiers() -> None:
    """Puts Alder's folder first on the import path if a user's module has the name of a tier.

    Worker processes inherit the path. Without such a module, the user's order is left unchanged.
    """
    root = Path(__file__).parents[1]
    for tier in ("aggregator", "controller", "leaf", "tailer"):
        found = find_spec(tier)
        if found is None or found.origin != str(root / tier / "__init__.py"):
            sys.path.insert(0, str(root))
            return


_prefer_own_tiers()
