"""Compiles loops with numba in a child process, and loads the machine code without numba."""
