"""Compiles the leaf's loops in advance. ``python -m alder_server.compile`` compiles all loops."""

from leaf.compiled.library import LIBRARY

if __name__ == "__main__":
    LIBRARY.compile()
