"""The fields of a statement that have almost all their values in some of their stored types."""

from collections.abc import Mapping, Set
from dataclasses import dataclass

from aggregator.statement.assumptions import StringPath
from aggregator.statement.evaluator import Evaluator


@dataclass(frozen=True, slots=True)
class FieldTypes:
    """``common`` and ``rare`` are stored types; see :mod:`alder_common.sql.common_types`.

    ``is_narrow``: a DOUBLE has each of the field's integers exactly. ``layout``: that of almost
    all its strings, if these are times and some others keep them from being compared as bytes.
    """

    common: Set[str]
    rare: Set[str]
    is_narrow: bool
    layout: str


@dataclass(frozen=True, slots=True)
class RareTypes:
    """What :mod:`aggregator.reads.usual_rows` needs to plan for the rows without rare types."""

    fields: Mapping[StringPath, FieldTypes]
    evaluator: Evaluator
