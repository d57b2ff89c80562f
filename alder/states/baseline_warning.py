"""Describes what the decoding rules of an earlier release may have done to a collection's rows."""

from alder.catalog.baseline import Baseline


def baseline_warning(name: str, baseline: Baseline) -> str:
    """Lists the faults of a collection's baseline, and says what becomes of them; "" if none."""
    if not baseline.faults:
        return ""
    faults = "; ".join(fault.removesuffix(".") for fault in baseline.faults)
    outcome = "A rebuild is recovering it"
    if baseline.unrecoverable:
        outcome = (
            f"It is not rebuilt: {baseline.unrecoverable.removesuffix('.')}. If you can remove or "
            f"accept that, run `alder rebuild {name}`"
        )
    return f"earlier rules may have lost or misread data of {name}: {faults}. {outcome}"
