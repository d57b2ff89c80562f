"""Random documents with lists of objects, and random statements over their members.

The statements read the table ``carts``, in Alder or as DuckDB's typed structs. Their rows have no
order, but every LIMIT and window has one.
"""

import json
import random

import duckdb

WIDE = 1_740_787_200_000_000_000
COLUMNS = {
    "id": "BIGINT",
    "shop": "VARCHAR",
    "wanted": "VARCHAR",
    "items": """STRUCT(sku VARCHAR, qty BIGINT, unitPrice DOUBLE, gift BOOLEAN, color VARCHAR,
        ns BIGINT, added VARCHAR, size STRUCT(width BIGINT, unit VARCHAR), tags VARCHAR[],
        parts STRUCT(name VARCHAR, qty BIGINT)[])[]""",
    "grid": "BIGINT[][]",
    "route": "STRUCT(stops STRUCT(x BIGINT, label VARCHAR)[])",
}
_SKUS = ["mug", "cap", "Cap", "", "it's", 'a "b"\\', "größe", *(f"sku-{n}" for n in range(12))]
_COLORS = ["00aaff", "555555", "eeeeee", "1e5000", "000012"]
_WORDS = ["red", "new", "sale", "cm"]
_ODD = [7, 2.5, "3", "many", True, [], {}, [1, "a"], {"qty": 2}, [{"name": 5}], 1 << 70, -0.0]
_ITEMS = "carts, unnest(items) t(i)"


def documents(seed, count, odd_share=0.0):
    """Carts with ids from 0. The share ``odd_share`` of their values has another type."""
    chance = random.Random(seed)
    pick, below = chance.choice, chance.randrange

    def value(usual):
        draw = chance.random()
        return pick(_ODD) if draw < odd_share else None if draw > 0.95 else usual

    def some(**members):
        return {key: value(one) for key, one in members.items() if chance.random() < 0.9}

    def listed(element):
        return [value(element()) for _ in range(below(5))]

    def item(cart):
        return some(
            sku=pick(_SKUS),
            qty=below(-1, 12),
            unitPrice=pick([below(12), below(48) / 4]),
            gift=pick([True, False]),
            color=pick(_COLORS) if cart > count / 3 else None,
            ns=WIDE + cart + below(3),
            added=f"2026-03-0{below(1, 5)}T{below(24):02}:30:00Z",
            size=some(width=below(12), unit=pick(_WORDS)),
            tags=listed(lambda: pick(_WORDS)),
            parts=listed(lambda: some(name=pick(_WORDS), qty=below(12))),
        )

    def cart(number):
        made = {"id": number, "shop": pick([*_WORDS, None]), "wanted": pick(_SKUS)} | some(
            items=listed(lambda: item(number)),
            grid=listed(lambda: listed(lambda: below(12))),
            route={"stops": listed(lambda: some(x=below(12), label=pick(_WORDS)))},
        )
        # Otherwise most statements would read the field's JSON, and not its member columns.
        return made if isinstance(made.get("items", []), list) else made | {"items": None}

    return [cart(number) for number in range(count)]


def typed(carts):
    """A DuckDB connection that has these documents as the table ``carts``."""
    engine = duckdb.connect(config={"threads": 1})
    engine.execute(
        f"CREATE TABLE carts AS SELECT unnest(from_json(j, '{json.dumps(COLUMNS)}')) "
        "FROM unnest(?) t(j)",
        [list(map(json.dumps, carts))],
    )
    return engine


VIEW = f"CREATE VIEW carts_lines AS SELECT id, shop, i, i.qty AS amount FROM {_ITEMS}"


class Lists:
    """The statement with one number. Consecutive numbers go through all shapes."""

    def __init__(self, number):
        self._number = number
        self._random = random.Random(number)

    def statement(self):
        shapes = self.shapes()
        return shapes[self._number % len(shapes)]

    def shapes(self):
        groups = self._flat, self._per_cart, self._nested, self._whole, self._scopes, self._combined
        return [shape for group in groups for shape in group()]

    def _flat(self):
        source, where, key = self._source(), self._where(), self._scalar()
        totals = f"{self._aggregate()}, {self._aggregate()}"
        numbered = "carts, unnest(items) WITH ORDINALITY t(i, n)"
        return [
            f"SELECT {totals} FROM {_ITEMS}{where}",
            f"SELECT count(*) FROM {source}{where}",
            f"SELECT {key}, {totals} FROM {source}{where} GROUP BY 1",
            f"SELECT shop, {totals} FROM {source}{where} GROUP BY shop HAVING sum(i.qty) > 3",
            f"SELECT id, {key} FROM {source} WHERE {self._test()} AND {self._test()}",
            f"SELECT DISTINCT {key} FROM {source}{where}",
            f"SELECT {key}, id FROM {source}{where} ORDER BY 1 {self._pick('', 'DESC')}, 2 LIMIT 7",
            f"SELECT id FROM {source}{where} ORDER BY id DESC LIMIT 5",
            f"SELECT count(*) FROM (SELECT {key} FROM {source}{where} LIMIT 9)",
            f"SELECT id, n, {key} FROM {numbered}{where}",
            f"SELECT n, {totals} FROM {numbered} WHERE n > 1 AND {self._test()} GROUP BY n",
            f"SELECT id, {key} FROM carts LEFT JOIN unnest(items) t(i) ON true{where}",
            f"SELECT id, sum({self._number_of()}) OVER (PARTITION BY shop ORDER BY id, n), "
            f"lag({key}) OVER (ORDER BY id, n) FROM {numbered}{where}",
            f"SELECT id, {key} FROM {source} "
            f"QUALIFY rank() OVER (PARTITION BY shop ORDER BY {self._number_of()} DESC) = 1",
        ]

    def _per_cart(self):
        element = f"items[{self._pick(1, 1, 2, -1, 0, 9, 'id % 3')}]"
        matching = f"FROM unnest(items) t(i) WHERE {self._condition()}"
        filtered = f"list_filter(items, lambda i: {self._condition()})"
        count = self._pick("> 0", "> 0", "= 0", ">= 0", ">= 2", "< 2", "<> 1", "IS NULL")
        skus = "list_transform(items, lambda i: i.sku)"
        return [
            f"SELECT id FROM carts WHERE EXISTS (SELECT 1 {matching})",
            f"SELECT sum(id) FROM carts WHERE {self._pick('NOT', 'id < 9 OR')} EXISTS ({matching})",
            f"SELECT id FROM carts WHERE EXISTS (SELECT {self._pick('count(*)', 'i')} {matching}) "
            f"AND EXISTS (FROM unnest(items) u(j) WHERE {self._test('j')})",
            f"SELECT id, EXISTS ({matching}), (SELECT max({self._scalar()}) {matching}) FROM carts",
            f"SELECT id FROM carts WHERE wanted {self._pick('IN', 'NOT IN')} "
            f"(SELECT i.sku {matching})",
            f"SELECT id FROM carts WHERE len({filtered}) {count}",
            f"SELECT id, {self._scalar(filtered + '[1]')} FROM carts",
            f"SELECT id, {self._scalar(element)} FROM carts WHERE {self._condition(element)}",
            f"SELECT shop, {self._aggregate(element)} FROM carts GROUP BY shop",
            f"SELECT id, [{self._scalar()} FOR i IN items IF {self._condition()}] FROM carts",
            f"SELECT sum(list_sum(list_transform({self._list()}, "
            f"lambda i, n: n * {self._number_of()}))) FROM carts",
            f"SELECT id FROM carts WHERE list_contains({skus}, {self._literal(_SKUS)})",
            f"SELECT len({self._list()}), items IS NULL, count(*) FROM carts GROUP BY ALL",
        ]

    def _nested(self):
        small, word = self._random.randrange(12), self._literal(_WORDS)
        part = self._pick(f"p.name = {word}", f"p.qty > {small}", "p.qty = i.qty", "p.name IS NULL")
        parts = self._pick(", unnest(i.parts) u(p)", " LEFT JOIN unnest(i.parts) u(p) ON true")
        crossed = "carts CROSS JOIN unnest(items) t(i)"
        return [
            f"SELECT p.name, sum(p.qty), {self._aggregate()} FROM {crossed}{parts} "
            f"WHERE {part} {self._pick('AND', 'OR')} {self._test()} GROUP BY 1",
            f"SELECT tag, {self._aggregate()} FROM {_ITEMS}, unnest(i.tags) u(tag) GROUP BY tag",
            f"SELECT id, i.sku FROM {_ITEMS} WHERE EXISTS (FROM unnest(i.parts) u(p) WHERE {part})",
            "SELECT id FROM carts WHERE len(list_filter(items, lambda i: "
            f"len(list_filter(i.parts, lambda p: {part})) {self._pick('>', '=')} 0)) > 0",
            "SELECT id, list_transform(items, lambda i: list_transform(i.parts, "
            f"{self._pick('lambda p: p.qty + i.qty + id', 'lambda i: i.qty')})) FROM carts",
            f"SELECT id, sum(v) FROM carts, unnest(grid) t(r), unnest(r) u(v) WHERE v >= {small} "
            "GROUP BY id",
            f"SELECT grid[1], len(grid[2]), flatten(grid) FROM carts WHERE grid[1][2] < {small}",
            f"SELECT s.label, {self._aggregate()} FROM {_ITEMS}, unnest(route.stops) u(s) "
            f"WHERE s.x = {self._pick(small, 'i.qty')} GROUP BY 1",
            f"SELECT id, i.sku, j.qty FROM {_ITEMS}, unnest(items) u(j) "
            f"WHERE {self._test()} AND {self._test('j')}",
            f"SELECT id, i.qty, s.x FROM (SELECT id, unnest(items) i, unnest(route.stops) s, shop, "
            f"wanted FROM carts){self._where()}",
        ]

    def _whole(self):
        where = self._where()
        return [
            f"SELECT id, {self._pick('i', 'items', 'i.size', 'i.parts')} FROM {_ITEMS}{where}",
            f"SELECT id, {self._list()} FROM carts",
            f"SELECT id, {self._pick('i.*', 'i.* EXCLUDE (parts)')} FROM {_ITEMS}{where}",
            f"SELECT id, unnest({self._pick('i', 'i.size')}) FROM {_ITEMS}{where}",
            "SELECT sku, sum(qty), max(width) FROM "
            f"(SELECT unnest({self._list()}, recursive := true) FROM carts) GROUP BY sku",
            f"SELECT id, unnest({self._pick('grid', 'route.stops')}, recursive := true) FROM carts",
        ]

    def _scopes(self):
        where, total = self._where(), self._aggregate()
        operation = self._pick("UNION", "UNION ALL", "EXCEPT", "INTERSECT")
        return [
            f"WITH c AS (SELECT id, shop, wanted, items AS bought FROM carts WHERE id % 3 > 0) "
            f"SELECT {total} FROM c, unnest(bought) t(i){where}",
            f"WITH l AS (SELECT id, i FROM {_ITEMS}) SELECT {total}, (SELECT count(*) FROM l) "
            f"FROM l WHERE {self._test()}",
            f"SELECT {total} FROM (FROM carts ORDER BY id LIMIT 20), unnest(items) t(i){where}",
            f"SELECT shop, sum(amount), {total} FROM carts_lines WHERE {self._test()} GROUP BY 1",
            f"SELECT {self._string()} FROM {_ITEMS}{where} {operation} "
            f"SELECT {self._string()} FROM {self._source()}{self._where()}",
            f"SELECT {total} FROM (SELECT id, items FROM carts WHERE id < 30 UNION ALL "
            f"SELECT id, items FROM carts WHERE id > 20), unnest(items) t(i) WHERE {self._test()}",
            f"SELECT other, {total} FROM carts CROSS JOIN unnest(items) t(i) "
            f"{self._pick('', 'LEFT', 'RIGHT')} JOIN (SELECT id AS other, wanted AS w FROM carts "
            f"WHERE id < 6) ON {self._pick('w = i.sku', 'other = i.qty')} GROUP BY other",
            f"SELECT a.id, {self._scalar('b.items[1]')} FROM carts a LEFT JOIN carts b "
            f"ON b.id = a.items[1].qty AND {self._test('b.items[1]')}",
            f"SELECT id FROM carts WHERE wanted IN (SELECT i.sku FROM {_ITEMS}{where})",
        ]

    def _combined(self):
        """Lists and members that meet other values, or pass through a recursion or a map."""
        totals = f"max(i.color), max(i.ns), {self._aggregate()}"
        other = self._pick("[]", "[NULL]", "items[2:]", "[items[1]]", self._list())
        either = self._pick(
            f"coalesce(items, {other})",
            f"CASE WHEN id % 3 > 0 THEN items ELSE {other} END",
            f"list_resize(items, 3, {self._pick('items[1]', 'NULL')})",
            "repeat(items, 2)",
        )
        stops = f"coalesce(route.stops, {self._pick('[]', 'route.stops[2:]')})"
        expanded = self._pick("s.*", "unnest(s)", "unnest([s], recursive := true)")
        value = self._pick("color", "ns", "qty")
        padding = {"color": "'00'", "ns": "0", "qty": "0"}[value]
        pick = self._pick("a.qty > b.qty", "a.color > b.color", "a.ns < b.ns")
        keys = "[concat(i.sku, n) FOR i, n IN items]"
        return [
            f"SELECT {totals} FROM carts, unnest({either}) t(i)",
            f"SELECT {totals} FROM (SELECT id, items AS l FROM carts UNION ALL "
            f"SELECT id, {other} FROM carts), unnest(l) t(i)",
            f"SELECT id, {expanded} FROM carts, unnest({stops}) u(s)",
            f"SELECT id, i.tags || i.tags, list_concat(i.parts, [])[-1].QTY FROM {_ITEMS}",
            f"SELECT max(v) FROM (SELECT lag(items[1].{value}, 1, {padding}) OVER (ORDER BY id) v "
            f"FROM carts UNION ALL SELECT {padding})",
            "WITH RECURSIVE r(id, l) AS (SELECT id, items FROM carts UNION ALL SELECT id, l[2:] "
            f"FROM r WHERE len(l) > 1) SELECT {totals} FROM (SELECT id, l[1] AS i FROM r)",
            f"WITH RECURSIVE r(n, v) AS (SELECT 1, i.{value} FROM {_ITEMS} UNION ALL SELECT n + 1, "
            f"i.{value} FROM {_ITEMS}, r WHERE id = n + 50 AND i.{value} > v AND n < 3) "
            "SELECT n, min(v), max(v), count(*) FROM r GROUP BY n",
            f"SELECT {totals} FROM (SELECT id, list_reduce(items, lambda a, b: "
            f"CASE WHEN {pick} THEN a ELSE b END) AS i FROM carts WHERE len(items) > 0)",
            f"SELECT {totals} FROM (SELECT id, map({keys}, items)[wanted || '1'] AS i FROM carts "
            "WHERE len(items) > 0)",
            f"SELECT id, map([coalesce(items[1].sku, '')], [items[1].{value}])[wanted] FROM carts",
        ]

    def _source(self):
        listed = self._list()
        return self._pick(
            _ITEMS,
            f"carts CROSS JOIN unnest({listed}) t(i)",
            f"carts LEFT JOIN unnest({listed}) t(i) ON true",
            f"(SELECT id, shop, wanted, unnest({listed}) AS i FROM carts)",
            f"carts, LATERAL (SELECT unnest({listed}) AS i)",
        )

    def _list(self):
        filtered = f"list_filter(items, lambda e: {self._test('e')})"
        return self._pick("items", "items", "ITEMS", "items[2:]", "list_reverse(items)", filtered)

    def _where(self):
        return self._pick("", f" WHERE {self._test()}", f" WHERE {self._condition()}")

    def _condition(self, i="i"):
        one = self._test(i)
        other = self._pick(self._test(i), "shop = 'red'", "id > 40", f"{i}.sku = wanted")
        return self._pick(one, f"NOT ({one})", f"{one} AND {other}", f"({one} OR {other})")

    def _test(self, i="i"):
        sign, small = self._pick("=", "=", "<", ">=", "<>"), self._random.randrange(12)
        sku = self._literal([*_SKUS, "absent"])
        return self._pick(
            f"{i}.sku = {sku}",
            f"{self._string(i)} {sign} {self._literal(_SKUS + _WORDS)}",
            f"{i}.SKU {self._pick('', 'NOT')} IN ({sku}, 'mug')",
            f"{i}.sku {self._pick('LIKE', 'ILIKE')} {self._literal(['c%', '%-1%'])}",
            f"{i}.sku IS DISTINCT FROM {sku}",
            f"{i}.color {sign} {self._literal(_COLORS)}",
            f"{self._number_of(i)} {sign} {small}",
            f"{self._number_of(i)} {sign} {small}.5",
            f"{self._number_of(i)} BETWEEN {small} AND {small + 2}",
            f"{i}.ns {sign} {WIDE + 7 * small}",
            f"TRY_CAST({i}.added AS TIMESTAMP) {sign} TIMESTAMP '2026-03-02 {small:02}:30:00'",
            f"{i}.added {sign} '2026-03-03T{small:02}:30:00Z'",
            f"{i}.gift{self._pick(' = true', ' = false', ' IS DISTINCT FROM true')}",
            f"{i}{self._pick('', '.color', '.size', '.parts')} IS {self._pick('', 'NOT')} NULL",
            f"list_contains({i}.tags, {self._literal(_WORDS)})",
        )

    def _aggregate(self, i="i"):
        return self._pick(
            f"count({self._pick('*', i, 'DISTINCT id', self._scalar(i))})",
            f"count(DISTINCT {self._scalar(i)})",
            f"{self._pick('sum', 'sum', 'avg', 'median')}({self._number_of(i)})",
            f"{self._pick('min', 'max')}({self._scalar(i)})",
            f"sum({self._pick('id', self._number_of(i))}) FILTER ({self._test(i)})",
            f"max({i}.ns) - min({i}.ns)",
        )

    def _scalar(self, i="i"):
        day = f"TRY_CAST({i}.added AS DATE)"
        other = self._pick("gift", "ns", f"ns - {WIDE}", "added")
        return self._pick(*[self._number_of(i), self._string(i), f"{i}.{other}"] * 3, day)

    def _number_of(self, i="i"):
        member = self._pick("qty", "Qty", "unitPrice", "unitprice", "size.width", "parts[1].qty")
        computed = self._pick(f"{i}.qty * {i}.unitPrice", f"len({i}.tags)", f"coalesce({i}.qty, 0)")
        return self._pick(f"{i}.{member}", f"{i}.{member}", computed)

    def _string(self, i="i"):
        member = self._pick(".sku", "['sku']", ".color", ".Size.UNIT", ".tags[1]", ".sku[1:3]")
        return self._pick(i + member, i + member, f"upper({i}{member})")

    def _literal(self, strings):
        return "'" + self._random.choice(strings).replace("'", "''") + "'"

    def _pick(self, *choices):
        return self._random.choice(choices)
