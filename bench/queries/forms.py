"""Generates the forms of one selective query over the events of `bench/generators/visits.py`.

A form combines one choice from each of five tables: a selective condition, further conditions, a
projection, an ending and a wrapper. Every form reads the events of one to three users, so all
should cost about the same.

The SQL has these placeholders: ``{time}`` is the event's time, which DuckDB has to cast; ``{e}``
qualifies a name in a join; the others are constants that are drawn once for each form.
"""

import random
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from typing import Final, NamedTuple

from bench.generators import visits

EVENTS: Final = "events"
PRODUCTS: Final = "products"
TENANT_VIEW: Final = "tenant view"
SAVED_QUERY: Final = "saved query"
PAGE_ROWS: Final = 10


class Selector(NamedTuple):
    """A condition that selects the events of so many ``users``."""

    path: str
    users: int


class Ending(NamedTuple):
    """What a query does with the selected rows. ``columns`` may refer to the ``{projection}``."""

    columns: str = "{projection}"
    clauses: str = ""
    join: str = ""


SELECTORS: Final = {
    "string": Selector("account.id", 1),
    "integer": Selector("device.serial", 1),
    "two strings": Selector("account.id", 2),
    "three integers": Selector("device.serial", 3),
}
CONDITIONS: Final = {
    "none": "",
    "equality": "kind = '{kind}'",
    "nested equality": "account.plan = '{plan}' AND device.mobile",
    "since now()": "{time} > now() - INTERVAL {hours} HOUR",
    "range": "page.ms BETWEEN {low} AND {high}",
    "OR LIKE": "(kind = '{kind}' OR page.path LIKE '%{digit}%')",
    "list contains": "list_contains(tags, '{tag}')",
    "IS NULL": "coupon IS NULL",
    "NOT IN": "kind NOT IN ('{kind}', 'other') AND page.referrer.host IS NOT NULL",
    "expression": "amount * 2 > page.ms / 10",
    "several": "{time} > now() - INTERVAL {hours} HOUR AND amount >= 10 AND request LIKE '%a%'",
}
PROJECTIONS: Final = {
    "two scalars": "id, kind",
    "scalars": "id, ts, account.plan, page.path, page.ms, device.mobile, amount, coupon",
    "expressions": "id, upper(kind) AS label, amount * 1.2 AS gross, hour({time}) AS hour_of_day",
    "CASE": (
        "id, CASE WHEN page.ms > {low} THEN 'slow' ELSE 'fast' END AS speed, "
        "coalesce(coupon, 'none') || page.path AS label"
    ),
    "object": "id, kind, page",
    "objects": "id, account, device, page.referrer",
    "list": "id, tags",
    "list of objects": "id, items",
    "list functions": "id, len(tags) AS tag_count, items[1].sku::VARCHAR AS first_sku",
    "*": "{e}*",
    "_doc": "id, {e}_doc",
}
ENDINGS: Final = {
    "none": Ending(),
    "newest": Ending(clauses="ORDER BY id DESC LIMIT 20"),
    "top-N": Ending(clauses="ORDER BY amount DESC, id LIMIT 5"),
    "sorted": Ending(clauses="ORDER BY page.ms, id"),
    "pages": Ending(clauses=f"ORDER BY ts DESC, id DESC LIMIT {PAGE_ROWS} OFFSET {{offset}}"),
    "totals": Ending("count(*) AS events, sum(amount) AS total, max(page.ms) AS slowest"),
    "totals by day": Ending(
        "{time}::DATE AS day, count(*) AS events, sum(amount) AS total", "GROUP BY 1 ORDER BY 1"
    ),
    "totals by kind": Ending(
        "kind, count(DISTINCT page.path) AS paths, avg(page.ms) AS mean_ms", "GROUP BY kind"
    ),
    "running total": Ending("{projection}, sum(amount) OVER (ORDER BY id) AS running"),
    "last of each kind": Ending(
        clauses="QUALIFY row_number() OVER (PARTITION BY kind ORDER BY id DESC) = 1"
    ),
    "join": Ending("{projection}, p.title", join=f"JOIN {PRODUCTS} p ON p.code = e.product"),
    "left join, newest": Ending(
        "{projection}, p.title, p.brand",
        "ORDER BY id DESC LIMIT 20",
        f"LEFT JOIN {PRODUCTS} p ON p.code = e.product",
    ),
}
WRAPPERS: Final = {
    "none": EVENTS,
    "view": "valid_events",
    "transforming view": "priced_events",
    TENANT_VIEW: "my_events",
    SAVED_QUERY: EVENTS,
}
"""The table that each wrapper reads."""
VIEWS: Final = {
    "valid_events": f"SELECT * FROM {EVENTS} WHERE page.ms >= 20",
    "priced_events": (
        "SELECT * REPLACE (amount * 1.25 AS amount, lower(kind) AS kind), "
        f"split_part(page.path, '/', 2) AS section FROM {EVENTS}"
    ),
    "my_events": f"SELECT * FROM {EVENTS} WHERE tenant = current_user",
}
JSON_COLUMNS: Final = frozenset({"account", "device", "page", "referrer", "tags", "items", "_doc"})
"""The result columns that hold objects or lists."""
_CHOICES: Final[Mapping[str, Sequence[str]]] = {
    "selector": tuple(SELECTORS),
    "values": ("parameters", "literals"),
    "condition": tuple(CONDITIONS),
    "projection": tuple(PROJECTIONS),
    "ending": tuple(ENDINGS),
    "wrapper": tuple(WRAPPERS),
}


@dataclass(frozen=True, slots=True)
class Form:
    """One way to write the query. The defaults are the base form, which selects two scalars."""

    name: str
    constants: Mapping[str, object]
    selector: str = "string"
    values: str = "parameters"
    condition: str = "none"
    projection: str = "two scalars"
    ending: str = "none"
    wrapper: str = "none"

    @property
    def is_ordered(self) -> bool:
        """Whether the query defines the order of its rows."""
        return "ORDER BY" in ENDINGS[self.ending].clauses.partition("QUALIFY")[0]

    def describe(self) -> str:
        """Names the choices in which this form differs from the base form."""
        base = Form(self.name, self.constants)
        choices = [
            getattr(self, one) for one in _CHOICES if getattr(self, one) != getattr(base, one)
        ]
        return "; ".join(choices) or self.projection

    def arguments(self, users: Sequence[int], page: int) -> list[str | int]:
        """The values of one run: one for each user, and the offset if the form reads pages."""
        is_account = SELECTORS[self.selector].path == "account.id"
        value = visits.account_id if is_account else visits.device_serial
        return [*map(value, users), *([page * PAGE_ROWS] if self.ending == "pages" else [])]

    def sql(self, arguments: Sequence[str] = (), time: str = "ts") -> str:
        """The SELECT, with the given SQL for its arguments, or else with $1, $2 and so on."""
        selector, ending = SELECTORS[self.selector], ENDINGS[self.ending]
        arguments = arguments or [f"${number + 1}" for number in range(selector.users + 1)]
        values = ", ".join(arguments[: selector.users])
        where = f"{selector.path} " + (f"= {values}" if selector.users == 1 else f"IN ({values})")
        parts = [
            f"SELECT {ending.columns.replace('{projection}', PROJECTIONS[self.projection])}",
            f"FROM {WRAPPERS[self.wrapper]}",
            ending.join and f"e {ending.join}",
            f"WHERE {where}",
            CONDITIONS[self.condition] and f"AND {CONDITIONS[self.condition]}",
            ending.clauses,
        ]
        return " ".join(filter(None, parts)).format(
            time=time, e="e." if ending.join else "", offset=arguments[-1], **self.constants
        )


def base_form() -> Form:
    """The form that all others are compared with."""
    return Form("base", {})


def generate(seed: int, count: int) -> list[Form]:
    """Draws forms. The choices of each table are used in turn, in a random order."""
    rng = random.Random(seed)
    choices = {part: _shuffled_forever(rng, names) for part, names in _CHOICES.items()}
    forms = []
    while len(forms) < count:
        drawn = {part: next(names) for part, names in choices.items()}
        form = Form(f"form_{seed}_{len(forms)}", _draw_constants(rng), **drawn)
        if "{projection}" not in ENDINGS[form.ending].columns:
            form = replace(form, projection=base_form().projection)
        elif form.projection == "_doc" and WRAPPERS[form.wrapper] != EVENTS:
            # A view has only the columns that it selects.
            form = replace(form, wrapper=rng.choice(["none", SAVED_QUERY]))
        forms.append(form)
    return forms


def single_changes(seed: int) -> list[Form]:
    """Every form that differs from the base form in one choice, to see what each choice costs."""
    rng, base = random.Random(seed), base_form()
    changes = [
        {part: name}
        for part, names in _CHOICES.items()
        for name in names
        if name != getattr(base, part)
    ]
    return [
        Form(f"change_{number}", _draw_constants(rng), **change)
        for number, change in enumerate(changes)
    ]


def literal(value: str | int) -> str:
    """Formats a generated value as SQL. No such value contains a quote."""
    return f"'{value}'" if isinstance(value, str) else str(value)


def _shuffled_forever(rng: random.Random, names: Sequence[str]) -> Iterator[str]:
    while True:
        yield from rng.sample(names, len(names))


def _draw_constants(rng: random.Random) -> dict[str, object]:
    midnight = visits.FIRST_DAY + timedelta(days=rng.randrange(5, visits.DAYS - 7))
    return {
        "kind": rng.choice(visits.KINDS),
        "plan": rng.choice(visits.PLANS),
        "tag": rng.choice(visits.TAGS),
        "digit": rng.randrange(10),
        "low": rng.randrange(50, 300),
        "high": rng.randrange(600, 850),
        "hours": (datetime.now(UTC) - midnight) // timedelta(hours=1),
    }
