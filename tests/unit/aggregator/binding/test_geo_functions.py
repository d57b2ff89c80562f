"""Distances and shapes through every class, against plain Python over single points."""

import random
from collections.abc import Iterator

import pytest
import volume
from aggregator_model import Cluster, Document
from geo_model import POINTS, SPELLINGS, Point, distance_m, in_box, in_polygons, wkt_of
from hypothesis import given, settings
from hypothesis import strategies as st

from aggregator.binding.geo_functions import bind_geo_call
from aggregator.functions import wkt
from aggregator.functions.geo_shapes import RADIUS_M, box_around
from alder.errors import AlderError, Reason
from alder.v1 import query_pb2
from alder_common.syntax import tree
from alder_common.syntax.nodes import ColumnRef
from alder_common.syntax.parsing import parse_expression
from alder_common.syntax.printing import to_sql

_RNG = random.Random(3)
PLACES: list[Point] = [
    (47.0, 8.0), (47.5, 8.25), (-90.0, 0.0), (90.0, 12.0), (0.0, 180.0), (0.0, -180.0),
    (10.5, 179.5), (10.5, -179.5), (0.0, 0.0), (52.52, 13.405),
]  # fmt: skip
PLACES += [(_RNG.uniform(-90, 90), _RNG.uniform(-180, 180)) for _ in range(60)]
PLACES += [(47 + _RNG.gauss(0, 1), 8 + _RNG.gauss(0, 1)) for _ in range(60)]
ODD: list[Document] = [
    {"spot": {"lat": 47.0}}, {"spot": {"lon": 8.0}, "p": [8.0]}, {"spot": {"lat": 95, "lon": 8.0}},
    {"spot": {"lat": 47.0, "lon": 200.0}, "p": [200.0, 47.0]}, {"p": [8.0, None, 3.5]}, {"p": []},
    {"spot": None, "p": None}, {},
]  # fmt: skip
SQUARE = "POLYGON((7 46, 9 46, 9 48, 7 48), (7.5 46.5, 8.5 46.5, 8.5 47.25, 7.5 47.25))"
RINGS = [
    [(46, 7), (46, 9), (48, 9), (48, 7)],
    [(46.5, 7.5), (46.5, 8.5), (47.25, 8.5), (47.25, 7.5)],
]
CLASSES = ["", "b", "e"]


SOME = PLACES[:20]
NO_POINTS = [
    {"lat": 1.0}, {"lat": True, "lon": True}, {"lat": "north", "lon": 8.0}, {"lat": 10, "lon": 999},
    {"lat": 1.0, "longitude": 1.0}, {"type": "LineString", "coordinates": [[8, 47], [9, 48]]},
    "Zurich", 5, [999.0, 10.0], None,
]  # fmt: skip


def spelled() -> list[Document]:
    """Each spelling of a point in a field of its own, and fields that mix spellings."""
    documents = []
    for n, (lat, lon) in enumerate(SOME):
        own = {name: spell(lat, lon) for name, spell in SPELLINGS.items()}
        mixed = list(own.values())[n % len(own)]
        members = own["lon" if n % 2 else "string_members"]
        documents.append({"n": n, **own, "mixed": mixed, "members": members, "stops": [mixed, {}]})
    for n, value in enumerate(NO_POINTS, len(SOME)):
        members = value if isinstance(value, dict) else None
        documents.append({"n": n, "mixed": value, "members": members, "stops": [value, {}]})
    return documents


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    documents: list[Document] = [
        {"n": n, "spot": {"lat": lat, "lon": lon}, "p": [lon, lat]}
        for n, (lat, lon) in enumerate(PLACES)
    ]
    odd = [{"n": len(PLACES) + n, **document} for n, document in enumerate(ODD)]
    made = Cluster({"ev": [*documents, *odd], "spelled": spelled()})
    yield made
    made.close()


def found(cluster: Cluster, condition: str, plan_class: str = "") -> list[int]:
    rows = cluster.rows(f"SELECT n FROM ev WHERE {condition} ORDER BY n", plan_class)
    return [int(str(n)) for (n,) in rows]


@pytest.mark.slow
@pytest.mark.parametrize("plan_class", CLASSES)
@pytest.mark.parametrize("point", ["spot.lat, spot.lon", "p"])
def test_what_is_within(cluster: Cluster, point: str, plan_class: str) -> None:
    for box in [(46, 7, 48, 9), (-5, 170.5, 15, -179.25), (-90, -180, 90, 180), (47, 8, 47, 8)]:
        expected = [n for n, place in enumerate(PLACES) if in_box(place, *box)]
        inside = ", ".join(map(str, box))
        assert found(cluster, f"geo_within_box({point}, {inside})", plan_class) == expected
    circles = [((47.0, 8.0), 9e4), ((10.0, 179.9), 2.5e5), ((89.0, 0.0), 3e6), ((0.0, 0.0), 3e7)]
    for center, metres in circles:
        expected = [n for n, place in enumerate(PLACES) if distance_m(place, center) <= metres]
        asked = f"geo_within_radius({point}, {center[0]}, {center[1]}, {metres})"
        assert found(cluster, asked, plan_class) == expected
    expected = [n for n, place in enumerate(PLACES) if in_polygons(place, [RINGS])]
    assert 5 < len(expected) < 60
    assert found(cluster, f"geo_within_polygon({point}, '{SQUARE}')", plan_class) == [
        n for n in expected if PLACES[n] not in RINGS[0]
    ]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("point", "table"),
    [
        *((name, "spelled") for name in [*SPELLINGS, "mixed", "members", "stops[1]"]),
        ("members.lat, members.lon", "spelled"),
        ("{latitude: lon.lat, longitude: lon.lon}", "spelled"),
        ("mixed", "(SELECT n, mixed FROM spelled LIMIT 1000)"),
        ("list", "(SELECT n, list FROM spelled LIMIT 1000)"),
    ],
)
def test_every_spelling_of_a_point(cluster: Cluster, point: str, table: str) -> None:
    distance = f"geo_distance({point}, (SELECT 1), 2)"
    sql = f"SELECT n, {distance} FROM {table} WHERE geo_within_box({point}, -60, 1, 60, -100)"
    expected = {
        n: distance_m(at, (1, 2)) for n, at in enumerate(SOME) if in_box(at, -60, 1, 60, -100)
    }
    assert dict(cluster.rows(sql)) == pytest.approx(expected)


@pytest.mark.parametrize(
    ("members", "coordinate"),
    [({"lat": "DOUBLE", "lng": "DOUBLE"}, "lat"), ({"coordinates": "DOUBLE[]"}, "coordinates[2]")],
)
def test_a_value_that_is_always_an_object_is_read_from_its_columns(members, coordinate) -> None:
    def typed(node):
        if isinstance(node, ColumnRef):
            return node, "JSON"
        if (key := tree.string_value(node.operands[1])) not in members:
            raise AlderError(Reason.UNKNOWN_COLUMN, "never stored")
        return tree.column(key), members[key]

    call = parse_expression("geo_within_box(p, 1, 2, 3, 4)")
    condition = bind_geo_call(call, typed)
    assert tree.last_names(condition) == members.keys()
    texts = [to_sql(one) for one in tree.conjuncts(condition)]
    assert f"({coordinate} BETWEEN 1.0 AND 3.0)" in texts


def test_a_longitude_out_of_range_is_not_across_the_antimeridian(cluster: Cluster) -> None:
    for point in ("p", "spot", "spot.lat, spot.lon"):
        assert found(cluster, f"geo_within_box({point}, 46, 179, 48, -179)") == []


def square(south: float, west: float, north: float, east: float) -> list[Point]:
    return [(south, west), (south, east), (north, east), (north, west)]


def random_polygons(seed: int) -> list[list[list[Point]]]:
    """Polygons with holes, which often overlap, cross themselves and cross the antimeridian."""
    chance = random.Random(seed)

    def ring() -> list[Point]:
        middle, corners = chance.uniform(-240, 240), range(chance.randint(3, 6))
        return [(chance.uniform(-90, 90), middle + chance.uniform(-120, 120)) for _ in corners]

    return [[ring() for _ in range(chance.randint(1, 3))] for _ in range(chance.randint(1, 3))]


@pytest.mark.slow
@pytest.mark.parametrize(
    "polygons",
    [
        [[square(-20, 170, 20, 190)]],
        [[square(-20, -190, 20, -170), square(5, 179, 15, 179.9)]],
        [[square(-60, 181, 60, 359)]],
        [[square(-89, -200, 89, 200)]],
        [[square(45.1, 6.1, 47.6, 8.6)], [square(46.1, 7.1, 49.1, 9.1)]],
        [[square(40, 1, 55, 15), square(45.1, 6.1, 47.6, 8.6), square(46.1, 7.1, 49.1, 9.1)]],
        *(random_polygons(seed) for seed in range(100 if volume.IS_LONG else 2)),
    ],
)
def test_polygons_that_overlap_or_cross_the_antimeridian(cluster: Cluster, polygons) -> None:
    expected = [n for n, place in enumerate(PLACES) if in_polygons(place, polygons)]
    assert found(cluster, f"geo_within_polygon(spot, '{wkt_of(polygons)}')") == expected


def test_a_row_without_a_point_is_outside(cluster: Cluster) -> None:
    everywhere = "geo_within_box(spot.lat, spot.lon, -90, -180, 90, 180)"
    assert found(cluster, f"NOT {everywhere}") == [len(PLACES) + n for n in range(len(ODD))]
    rows = cluster.rows(f"SELECT {everywhere} IS NULL, count(*) FROM ev GROUP BY 1")
    assert rows == [(False, len(PLACES) + len(ODD))]
    sql = f"SELECT geo_distance(spot.lat, spot.lon, 0, 0) FROM ev WHERE n >= {len(PLACES)}"
    assert cluster.rows(sql) == [(None,)] * len(ODD)


def test_a_shape_may_be_given_by_parameters(cluster: Cluster) -> None:
    numbers = [
        query_pb2.Parameter(float_value=47.0),
        query_pb2.Parameter(int_value=8),
        query_pb2.Parameter(float_value=1e-5),
    ]
    sql = "SELECT n FROM ev WHERE geo_within_radius(p, ?, ?, ?)"
    assert cluster.rows(sql, parameters=numbers) == [(0,)]
    shape = query_pb2.Parameter(string_value="POLYGON((7.9 46.9, 8.1 46.9, 8 47.0001))")
    sql = "SELECT n FROM ev WHERE geo_within_polygon(spot.lat, spot.lon, ?) AND n < 10"
    assert cluster.rows(sql, parameters=[shape]) == [(0,)]


def test_the_nearest_come_first(cluster: Cluster) -> None:
    order = sorted(range(len(PLACES)), key=lambda n: distance_m(PLACES[n], (47.1, 8.1)))[:5]
    distance = "geo_distance(p, 47.1, 8.1)"
    sql = f"SELECT n, {distance} FROM ev WHERE {distance} IS NOT NULL ORDER BY 2 LIMIT 5"
    rows = cluster.rows(sql)
    assert [n for n, _ in rows] == order
    for n, metres in rows:
        assert metres == pytest.approx(distance_m(PLACES[int(str(n))], (47.1, 8.1)), rel=1e-9)


def test_distances_known_elsewhere(cluster: Cluster) -> None:
    sql = "SELECT geo_distance(52.52, 13.405, 48.8566, 2.3522) FROM ev LIMIT 1"
    assert cluster.rows(sql)[0][0] == pytest.approx(877_464, rel=1e-4), "from Berlin to Paris"
    assert pytest.approx((2 * 6_378_137 + 6_356_752.3) / 3, abs=0.1) == RADIUS_M


@pytest.mark.parametrize(
    ("call", "reason"),
    [
        ("geo_distance(spot.lat)", Reason.INVALID_ARGUMENT),
        ("geo_within_radius(n, 1, 2)", Reason.INVALID_ARGUMENT),
        ("geo_within_radius(spot.lat, 47, 8, 10)", Reason.WRONG_TYPE),
        ("geo_within_radius(p, 91, 8, 10)", Reason.INVALID_ARGUMENT),
        ("geo_within_radius(p, 47, 8, -1)", Reason.INVALID_ARGUMENT),
        ("geo_within_radius(p, 47, 8, n)", Reason.INVALID_ARGUMENT),
        ("geo_within_box(p, 10, 0, 5, 1)", Reason.INVALID_ARGUMENT),
        ("geo_within_box(p, 0, 0, 5, 181)", Reason.INVALID_ARGUMENT),
        ("geo_within_polygon(p, n)", Reason.INVALID_ARGUMENT),
        ("geo_within_polygon(p, 'POLYGON((0 0, 1 1))')", Reason.SYNTAX),
        ("geo_within_polygon(p, 'POLYGON((170 0, 361 0, 190 5))')", Reason.INVALID_ARGUMENT),
    ],
)
def test_what_is_no_shape_is_refused(cluster: Cluster, call: str, reason: Reason) -> None:
    with pytest.raises(AlderError) as caught:
        cluster.rows(f"SELECT {call} FROM ev")
    assert caught.value.reason is reason


@settings(max_examples=volume.cases(300))
@given(POINTS, POINTS, st.floats(0, 3e7) | st.floats(0, 2e3))
def test_the_box_around_a_circle_holds_it(center: Point, point: Point, metres: float) -> None:
    box = box_around(*center, metres)
    assert box.is_on_earth
    if distance_m(center, point) <= metres:
        assert in_box(point, box.south, box.west, box.north, box.east)


CORNERS = st.tuples(st.integers(-180, 180), st.integers(-90, 90))


@given(st.lists(st.lists(CORNERS, min_size=3, max_size=6, unique=True), min_size=1, max_size=3))
def test_a_polygon_is_read_as_written(drawn: list[list[tuple[int, int]]]) -> None:
    closed = [[*ring, ring[0]] for ring in drawn]
    for rings in (drawn, closed):
        texts = [", ".join(f"{lon} {lat}.0" for lon, lat in ring) for ring in rings]
        shape = ", ".join(f"({text})" for text in texts)
        assert wkt.polygons(f"Polygon ({shape})") == [tuple(map(tuple, closed))]
        parts = ", ".join(f"(({text}))" for text in texts)
        assert wkt.polygons(f"MULTIPOLYGON({parts})") == [(tuple(ring),) for ring in closed]


@pytest.mark.slow
@settings(max_examples=volume.cases(300))
@given(st.text("POLYGN()[]0123.,- e", max_size=40) | st.text(max_size=20))
def test_a_hostile_shape_is_refused_or_read(text: str) -> None:
    for shape in (text, f"POLYGON(({text}))", f"POLYGON((0 0, 1 1, {text}))"):
        assert all(ring[0] == ring[-1] and len(ring) > 3 for ring in read_or_refused(shape))


def read_or_refused(shape: str) -> list[wkt.Ring]:
    try:
        return [ring for polygon in wkt.polygons(shape) for ring in polygon]
    except AlderError as error:
        if error.reason not in {Reason.SYNTAX, Reason.LIMIT}:
            raise
        return []


@pytest.mark.parametrize(
    "text",
    ["", "POINT(1 2)", "POLYGON((0 0, 1 1, 2 2, 3))", "POLYGON((0 0, 1 1, 2 2 2))", "POLYGON()",
     "POLYGON((0 0, 1 1, 2 2)", "POLYGON(0 0, 1 1, 2 2)", "POLYGON[[0 0, 1 1, 2 0]]",
     "MULTIPOLYGON((0 0, 1 1, 2 0))", "POLYGON((1e999 0, 1 1, 2 0))", "POLYGON((0 0,1 1,0 0))"],
)  # fmt: skip
def test_what_is_no_polygon_is_told(text: str) -> None:
    with pytest.raises(AlderError, match="invalid shape"):
        wkt.polygons(text)


def test_a_polygon_has_a_limit() -> None:
    corners = ", ".join(f"{n / 10} {n % 7}" for n in range(wkt.CORNERS_MAX + 1))
    with pytest.raises(AlderError, match=f"at most {wkt.CORNERS_MAX} corners"):
        wkt.polygons(f"POLYGON(({corners}))")
