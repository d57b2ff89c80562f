"""Statements with windows, groups and joins that may be partitioned by the shard key `u`.

Each is a stack of layers with the same columns, and a last SELECT. `n` is unique in every layer, so
orders that end in it have no ties, and each statement has exactly one correct result.
"""

import json
import random

KINDS = ("view", "cart", "buy", "help")
PARTITIONS = 6
KEYS = {
    "strings": lambda rng: json.dumps(f"u{rng.randrange(40)}"),
    "ints": lambda rng: str(rng.randrange(40)),
    "mixed": lambda rng: rng.choice(("{}", '"{}"', "{}.0", '"u{}"')).format(rng.randrange(12)),
    "floats": lambda rng: rng.choice(("{}.0", "{}.00", "{}e0", "-{}.0")).format(rng.randrange(9)),
    "declared": lambda rng: rng.choice(("{}", '"{}"', "{}.0")).format(rng.randrange(20)),
}
"""For each kind of shard key, a function that draws the JSON of a value."""


def documents(seed: int, keys: str, count: int) -> list[str]:
    """Events, of which a fifth have no key or a null one."""
    rng, found = random.Random(seed), []
    for n in range(count):
        minute = rng.randrange(3000)
        fields = {
            "n": n,
            "ts": f"2026-03-{1 + minute // 1440:02}T{minute // 60 % 24:02}:{minute % 60:02}:00Z",
            "kind": rng.choice(KINDS),
            "x": rng.choice((None, *range(20))),
            "v": rng.choice((1, "one", 2.5, None, True)),
            "tags": rng.sample(KINDS, rng.randrange(1, 3)),
        }
        key = rng.choices(("", '"u": null, ', f'"u": {KEYS[keys](rng)}, '), (1, 1, 8))[0]
        found.append("{" + key + json.dumps(fields)[1:])
    return found


def append_spread(connection, name: str, rows: list[str]) -> None:
    """Appends to all partitions, because neighbouring rows without a key share a shard."""
    for partition in range(PARTITIONS):
        token = connection.append(name, rows[partition::PARTITIONS], partition=partition)
        connection.execute(f"SELECT count(*) FROM {name}", min_positions=token)


_LAYERS = """
SELECT u, n, ts, kind, x, v FROM {t} WHERE x > 3
SELECT u, n, ts, kind, x, v FROM {t} WHERE u IS NULL OR n % 3 > 0
SELECT u, n, ts, kind, sum(x) OVER (PARTITION BY {p} ORDER BY n)::BIGINT AS x, v FROM {t}
SELECT u, n, ts, kind, lag(x) OVER (PARTITION BY {p} ORDER BY ts, n) AS x, v FROM {t}
SELECT u, n, ts, kind, count(*) OVER (PARTITION BY {p}) + rank() OVER (PARTITION BY {q} ORDER BY n) AS x, v FROM {t}
SELECT u, n, ts, kind, x, v FROM {t} QUALIFY row_number() OVER (PARTITION BY {p} ORDER BY ts DESC, n) <= {k}
SELECT DISTINCT ON ({p}) u, n, ts, kind, x, v FROM {t} ORDER BY ts DESC, n
SELECT u, min(n) AS n, max(ts) AS ts, kind, count(*) AS x, 1 AS v FROM {t} GROUP BY u, kind HAVING count(*) >= {k}
SELECT u, min(n) AS n, min(ts) AS ts, arg_max(kind, n) AS kind, count(DISTINCT x) AS x, 1 AS v FROM {t} GROUP BY u
SELECT u, max(n) AS n, min(ts) AS ts, min(kind) AS kind, median(x)::BIGINT AS x, 1 AS v FROM {t} GROUP BY 1
SELECT u, max(n) AS n, min(ts) AS ts, string_agg(kind, '' ORDER BY n) AS kind, max(x) AS x, 1 AS v FROM {t} GROUP BY ALL
SELECT u, min(n) AS n, min(ts) AS ts, 'buy' AS kind, window_funnel(INTERVAL 9 HOUR, ts, kind = 'view', kind = 'cart', kind = 'buy' ORDER BY n) AS x, 1 AS v FROM {t} GROUP BY u
SELECT u, min(n) AS n, min(ts) AS ts, kind, rank() OVER (PARTITION BY {p} ORDER BY count(*)) AS x, 1 AS v FROM {t} GROUP BY u, kind
SELECT x AS u, min(n) AS n, min(ts) AS ts, kind, count(*) AS x, 1 AS v FROM {t} t GROUP BY t.x, kind
SELECT u, min(n) * 2 + grouping(u) AS n, min(ts) AS ts, kind, count(*) AS x, 1 AS v FROM {t} GROUP BY kind, ROLLUP (u)
SELECT u, n, ts, kind, x, v FROM {t} ORDER BY x DESC, n LIMIT 150
SELECT u, n * 2 + i AS n, ts, kind, x, v FROM {t}, range(2) r(i)
SELECT u, n, ts, kind, x, v FROM {t} WHERE x > (SELECT avg(x) FROM {other})
""".strip().splitlines()  # noqa: E501
_JOINS = """
SELECT a.u, a.n * 1000 + b.n AS n, b.ts, a.kind, b.x, a.v FROM {t} a JOIN {other} b ON a.u = b.u AND b.x < 4
SELECT b.u, a.n * 1000 + b.n AS n, b.ts, a.kind, b.x, a.v FROM {t} a, {other} b WHERE a.u = b.u AND b.x = a.x
SELECT {side}.u, a.n * 1000 + coalesce(b.n, 999) AS n, a.ts, a.kind, b.x, a.v FROM {t} a LEFT JOIN {other} b ON a.u = b.u AND b.x = 1
SELECT {side}.u, b.n * 1000000 + coalesce(a.n, -1) AS n, b.ts, b.kind, a.x, b.v FROM {t} a RIGHT JOIN {other} b ON a.u = b.u AND a.x = 1
SELECT a.u, a.n, a.ts, a.kind, a.x, a.v FROM {t} a {test} JOIN {other} b ON a.u = b.u AND b.x = 2
SELECT a.u, a.n, a.ts, a.kind, b.x, a.v FROM {t} a JOIN (SELECT u, max(x) AS x FROM {other} GROUP BY u) b USING (u)
SELECT a.u, a.n, a.ts, a.kind, b.x, a.v FROM {t} a JOIN (SELECT kind, max(x) AS x FROM {other} GROUP BY 1) b USING (kind)
SELECT a.u, a.n, a.ts, a.kind, b.x, a.v FROM {t} a ASOF LEFT JOIN {other} b ON a.u = b.u AND a.n >= b.n
SELECT a.u, a.n, a.ts, a.kind, b.x, a.v FROM {t} a JOIN (SELECT u, count(*) AS x FROM {other} GROUP BY u) b ON a.u IS NOT DISTINCT FROM b.u
SELECT a.u, a.n * 1000 + b.n AS n, a.ts, k.label AS kind, b.x, a.v FROM {t} a JOIN kinds k ON k.kind = a.kind JOIN {other} b ON a.u = b.u AND b.x = 3
""".strip().splitlines()  # noqa: E501
_LAST = """
SELECT count(*), sum(x), min(n), max(ts) FROM {t}
SELECT kind, count(*), sum(n), count(DISTINCT u) FROM {t} GROUP BY kind
SELECT count(DISTINCT x) FROM {t}
SELECT count(DISTINCT u), count(u), count_if(x >= 2) FROM {t} WHERE n > 5
SELECT x, count(*) AS c, count(*) / max(count(*)) OVER () FROM {t} GROUP BY x HAVING c > 1
SELECT avg(ts::TIMESTAMP - TIMESTAMP '2026-01-01'), max(to_hours(n % 300)) FROM {t}
SELECT quantile_disc(x, 0.9), median(n) FROM {t}
SELECT hour(ts), ts::DATE, count(*) FROM {t} GROUP BY ALL
SELECT kind, x, count(*) FROM {t} GROUP BY ROLLUP (kind, x)
SELECT DISTINCT kind, x FROM {t}
SELECT DISTINCT u::VARCHAR IS NULL, kind FROM {t} ORDER BY 2, 1 LIMIT 3
SELECT n, x, v, ts FROM {t}
SELECT n, kind, v FROM {t} ORDER BY x DESC NULLS FIRST, n LIMIT {k} OFFSET {k}
SELECT n, x, ts::TIMESTAMP - TIMESTAMP '2026-01-01' AS age FROM {t} ORDER BY age, 1 LIMIT 9
SELECT DISTINCT ON (kind) kind, n FROM {t} ORDER BY kind, x, n
SELECT n, row_number() OVER (PARTITION BY {p} ORDER BY n) AS r FROM {t} ORDER BY r DESC, n LIMIT 7
SELECT n FROM {t} QUALIFY n = max(n) OVER (PARTITION BY {p}) ORDER BY ts, n
SELECT min(n), count(*) FROM {t} GROUP BY u HAVING count(*) > {k} ORDER BY sum(x), 1 LIMIT 5
SELECT min(n), count(DISTINCT kind) FROM {t} GROUP BY u
SELECT n, rank() OVER (ORDER BY x, n) FROM {t}
SELECT n FROM (SELECT n FROM {t} ORDER BY x, n) LIMIT 6
SELECT count(*) FROM {t} UNION ALL SELECT count(*) FROM (SELECT DISTINCT u, x FROM {other})
SELECT k.label, count(*) FROM {t} t JOIN kinds k USING (kind) GROUP BY 1
""".strip().splitlines()
_PARTITIONS = ("u", "u", "u", "u", "u, kind", "kind, u", "kind", "u IS NULL")


def statement(number: int, table: str, other: str) -> str:
    """A statement over ``table``, which may also read ``other`` and the table `kinds`."""
    rng = random.Random(number)
    layers = [rng.choice(_LAYERS) for _ in range(rng.choice((0, 1, 1, 2, 2, 3)))]
    if rng.random() < 0.35:
        layers.insert(rng.randint(0, len(layers)), rng.choice(_JOINS))
    ctes: list[str] = []

    def fill(template: str, source: str) -> str:
        return template.format(
            t=source,
            other=other,
            p=rng.choice(_PARTITIONS),
            q=rng.choice(_PARTITIONS),
            k=rng.randint(1, 3),
            side=rng.choice("ab"),
            test=rng.choice(("SEMI", "ANTI")),
        )

    for layer in layers:
        query = fill(layer, table)
        if rng.random() < 0.4:
            ctes.append(f"w{len(ctes)} AS {'MATERIALIZED' * (rng.random() < 0.2)} ({query})")
            table = f"w{len(ctes) - 1}"
        else:
            table = f"({query})"
    return f"{'WITH ' * bool(ctes)}{', '.join(ctes)} {fill(rng.choice(_LAST), table)}".strip()
