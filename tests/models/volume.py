"""How many generated cases a test runs: all of them with ``--long``, otherwise a quarter."""

IS_LONG = False
"""Set before the tests are collected."""


def cases(full: int) -> int:
    return full if IS_LONG else max(min(full, 4), full // 4)


def size(normal: float, long: float) -> float:
    """A volume for which a quarter is not the right share."""
    return long if IS_LONG else normal
