"""Names of SQL functions, grouped by how the aggregator handles them."""

from typing import Final

MATCH: Final = "match"
SEARCH: Final = "search"
SCORE: Final = "score"
DISTANCE: Final = "geo_distance"
WITHIN_RADIUS: Final = "geo_within_radius"
WITHIN_BOX: Final = "geo_within_box"
WITHIN_POLYGON: Final = "geo_within_polygon"
GEO: Final = frozenset({DISTANCE, WITHIN_RADIUS, WITHIN_BOX, WITHIN_POLYGON})
CURRENT_USER: Final = "current_user"
CURRENT_CLAIM: Final = "current_claim"
CURRENT_CLAIM_LIST: Final = "current_claim_list"
OF_READER: Final = frozenset({CURRENT_USER, CURRENT_CLAIM, CURRENT_CLAIM_LIST})
FUNNEL: Final = "window_funnel"
GAP_FILL: Final = "time_bucket_gapfill"
OWN: Final = frozenset({MATCH, SEARCH, SCORE, FUNNEL, GAP_FILL}) | GEO | OF_READER
"""Alder's own functions, which are rewritten as plain SQL before anything runs."""

VOLATILE: Final = frozenset({"random", "uuid", "gen_random_uuid", "uuidv4", "uuidv7"})
AGGREGATE_MACROS: Final = frozenset(
    {"geomean", "geometric_mean", "wavg", "weighted_avg", "variant_group_array"}
    | {"json_group_array", "json_group_object", "json_group_structure"}
)
CHANGING_ROWS: Final = AGGREGATE_MACROS | {"unnest", "generate_subscripts", "regexp_split_to_table"}
"""Functions that change the number of rows: UNNEST, and DuckDB macros that expand to UNNEST or to
an aggregate.
"""

NUMERIC: Final = frozenset(
    {
        "corr",
        "covar_pop",
        "covar_samp",
        "favg",
        "fsum",
        "kahan_sum",
        "kurtosis",
        "kurtosis_pop",
        "product",
        "regr_avgx",
        "regr_avgy",
        "regr_count",
        "regr_intercept",
        "regr_r2",
        "regr_slope",
        "regr_sxx",
        "regr_sxy",
        "regr_syy",
        "sem",
        "skewness",
        "stddev",
        "stddev_pop",
        "stddev_samp",
        "sumkahan",
        "var_pop",
        "var_samp",
        "variance",
    }
)
"""Aggregates that accept only DOUBLE, so leaves first cast the arguments to DOUBLE."""

EXPORTED: Final = NUMERIC | frozenset(
    {
        "any_value",
        "approx_count_distinct",
        "arbitrary",
        "arg_max",
        "arg_min",
        "argmax",
        "argmin",
        "array_agg",
        "avg",
        "bit_and",
        "bit_or",
        "bit_xor",
        "bool_and",
        "bool_or",
        "count",
        "count_if",
        "count_star",
        "countif",
        "first",
        "last",
        "list",
        "max",
        "max_by",
        "mean",
        "median",
        "min",
        "min_by",
        "sum",
    }
)
"""Aggregates that can be split: leaves send partial states, which combine to the exact result."""

QUANTILES: Final = frozenset({"median", "quantile", "quantile_cont", "quantile_disc"})
"""The exact quantiles, which can be computed from counts of values."""

SKETCHES: Final = {"approx_quantile": "FLOAT", "approx_top_k": "BIGINT"}
"""Approximate aggregates whose states can be merged, with the type of their constant parameter.

The exact quantiles are not listed, because their state is the list of all values.
"""

DISTINCT: Final = frozenset(
    {
        "avg",
        "count",
        "max",
        "mean",
        "min",
        "sum",
    }
)
"""Aggregates that work with DISTINCT and ignore NULL."""
