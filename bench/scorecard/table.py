"""Turns the samples of two versions into one table of ratios."""

from collections.abc import Mapping, Sequence
from statistics import median, quantiles
from typing import Final

WORSE: Final = 1.1


def format_table(
    ours: Mapping[str, Sequence[float]], theirs: Mapping[str, Sequence[float]], commit: str
) -> str:
    """A Markdown table. A ratio compares neighbouring turns, which share the machine's load."""
    lines = [f"| Measure | Now | {commit} | Ratio | Quartiles | |", "|---" * 6 + "|"]
    for name in sorted(ours):
        ratios = [now / before for now, before in zip(ours[name], theirs[name], strict=True)]
        low, ratio, high = quantiles(ratios, method="inclusive") if ratios[1:] else ratios * 3
        lines.append(
            f"| {name} | {median(ours[name]):.4g} | {median(theirs[name]):.4g} | {ratio:.2f} "
            f"| {low:.2f} to {high:.2f} | {'WORSE' * (ratio >= WORSE)} |"
        )
    return "\n".join(lines)
