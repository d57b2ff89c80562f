"""Mirrored values compare as in PostgreSQL, or the query is refused with a remedy."""

import pytest
from deployment import standalone
from followed_table import LARGE, Pair
from source_database import source_database
from waiting import eventually

import alder

TABLE = """
CREATE EXTENSION citext;
CREATE TABLE @ (
    id int PRIMARY KEY, email citext, other citext, emails citext[], plain text, ip inet, net cidr,
    ts timestamp, tz timestamptz, day date, clash date, p numeric(38,2), ps numeric[], f float8,
    r real DEFAULT 1.1
);
INSERT INTO @ VALUES
    (1, 'Ann-x.org', 'ANN-x.org', '{Ann,bob}', 'ann-x.org', '10.0.0.9', '10.0.0.9/32', 'infinity',
     'infinity', 'infinity', 'infinity', 12345678901234567.89, '{1.5}', 'NaN'),
    (2, 'ann-x.org', 'b', '{}', 'ann-x.org', '10.0.0.10', '10.0.0.0/8', '2026-01-01',
     '2026-01-01 00:00Z', '2026-01-01', '9999-12-31', 12345678901234567.88, '{NaN}', 'Infinity'),
    (3, 'Bob-x.org', NULL, NULL, 'x', NULL, NULL, '-infinity', '-infinity', '-infinity', NULL,
     'NaN', '{0.1234567891234}', 1.5),
    (4, NULL, 'a', NULL, NULL, '10.0.0.9', NULL, NULL, NULL, NULL, NULL, NULL, NULL, 'NaN');
ALTER TABLE @ ADD shifted int[], ADD usual int[], ADD grid int[], ADD docs jsonb[];
UPDATE @ SET shifted = '[0:1]={5,6}', usual = '{5,6}', grid = '[0:0][1:2]={{1,2}}',
    docs = '[0:1]={1,2}' WHERE id = 1;
UPDATE @ SET shifted = '{5,6}', usual = '{7}' WHERE id = 2;
ALTER TABLE @ ADD x real, ADD xs real[], ADD y float8, ADD c char(4), ADD s text, ADD v varchar(9),
    ADD n numeric;
UPDATE @ SET x = 0.1, xs = '{0.1,0.5}', y = 0.1, c = 'a', s = 'a ', v = 'a ', n = 1.10 WHERE id = 1;
UPDATE @ SET x = 0.7, y = 0.7::real, c = 'b ', s = 'b', v = 'b', n = 100 WHERE id = 2;
UPDATE @ SET x = 123456792, c = '', s = ' ', v = ' ', n = -12345678901234567.000 WHERE id = 3;
INSERT INTO @ (id, f, x, n) VALUES
    (5, 2, 0.5, 0.00000010), (6, 2, 'NaN', 0.0), (7, 2, 9e9, 1.1), (8, 2, 0, 0);
"""
EQUAL_CONDITIONS = """
    email = 'ANN-x.org'; email <> 'ann-X.org'; 'bob-x.org' = email; email IN ('BOB-X.ORG', 'z')
    email NOT IN ('BOB-X.ORG'); email > 'ann-x.org'; email BETWEEN 'B' AND 'c'; email = other
    email LIKE 'ann%'; email NOT LIKE 'BOB%'; email ILIKE 'bob%'; email IS DISTINCT FROM 'ANN-X.ORG'
    email IN (SELECT other FROM @); (email, id) = ('ANN-x.org', 2); 'BOB' = ANY (emails)
    CAST(email AS VARCHAR) = 'ann-x.org'; lower(email) = lower(plain); email::text LIKE 'ann%'
    split_part(email, '.', 2) = 'org'; coalesce(email, 'Z') = 'z'
    nullif(email, 'ANN-X.ORG') IS NULL
    CASE email WHEN 'BOB-x.org' THEN true END; ip IN (SELECT ip FROM @ WHERE id = 4)
    ts = 'infinity'; ts < 'infinity'; ts > '-infinity'; ts = 'Infinity'::timestamp; ts > now()
    tz = 'infinity'; tz <> '-infinity'; 'infinity'::timestamptz = tz
    tz IN ('infinity', '2026-01-01 00:00Z')
    day = 'infinity'; day BETWEEN '-infinity' AND '2027-01-01'; day >= 'infinity'::timestamp
    isfinite(ts); NOT isfinite(tz); isfinite(day); coalesce(ts, 'infinity') = 'infinity'
    coalesce(tz, 'infinity') = tz; nullif(day, 'infinity') IS NULL; clash > '2030-01-01'
    p = 'NaN'; p <> 'NaN'; p IS NULL; id < 3 AND p > 12345678901234567.88; ps IS NULL
    CAST(p AS DOUBLE PRECISION) > 1; f = 'NaN'; f > 1e300; f < 'Infinity'; f = f; f IN ('NaN')
    r = 1.1::real; r > 1.1::real; r <= 1.1::real; r IN (1.1::real, 2::real)
    usual[1] = 5; 6 = ANY (shifted); shifted && usual; shifted IS NULL
    (shifted[:])[1] = 5; shifted[:] = usual; array_length(shifted, 1) = 2
    array_to_string(shifted, ',') = '5,6'
    x = 0.1; x <> 0.1; x > 0.1; x >= 0.1; x < 0.1; x <= 0.1; 0.1 < x; 0.7 > x; x >= 0.7; x <= 0.7
    x = 0.5; x > 0.5; x >= 0; x < 1e39; x > -1e-50; x = 123456792; x = 123456790; x >= 123456792
    x <> 123456792; x = 9e9; x BETWEEN 0.1 AND 0.7; x NOT BETWEEN 0.05 AND 0.1; x = NULL
    x = '0.1'; x > '0.1'; x <= '0.7'; x <> '0.1'; x = '0.100000001'; x = '9e9'; x = 'NaN'
    x IS DISTINCT FROM 0.1; x IS NOT DISTINCT FROM '0.1'; x = 0.1::float8; x = 0.1::real
    x IN (0.1); x IN (0.1, 0.7); x NOT IN (0.1, 0.7); x IN (0.1::float8, 0.5); x IN ('0.1', '0.5')
    x IN (0.1::real, 0.7); x IN (y, 0.5); 0.1 IN (x, 3); x = y; y < x; x = x; x > 1.0 / 10
    x IN (SELECT y FROM @); y IN (SELECT x FROM @); x IN (SELECT x FROM @); x = ANY (xs)
    0.1 = ANY (xs); 0.5 = ANY (xs); '0.1' = ANY (xs); xs[1] > 0.1; x = ANY (ARRAY[0.1, 0.5])
    coalesce(y, x) = 0.1; nullif(x, 0.1) IS NULL; CASE x WHEN 0.1 THEN true END
    least(x, y) = 0.1; x * 0 + y = 0.1; CASE WHEN id = 1 THEN y ELSE x END = 0.1
    x = abs(x); x = x + 0; x = x::float8; x = coalesce(x, 0); x = coalesce(y, x) AND id > 2
    x IN (SELECT avg(x) FROM @ WHERE id = 1); x >= (SELECT sum(x) FROM @ WHERE id = 2)
    x = x * 1.0; x = ANY (ARRAY[abs(x), 3]); x IN (SELECT a FROM (SELECT abs(x) AS a FROM @) s)
    c = s; s = c; c < s; c = v; c = 'a '; c = 'a '::text; c = 'a '::varchar; c = v::text
    c = s::varchar; c IN (s, 'z'); c IN ('a ', 'z'); c = lower(s); c = lower(v); c = v || ''
    c IN (SELECT s FROM @); c IN (SELECT v FROM @); s = v; c::text = v; c = coalesce(v, 'z')
    n::text = '1.10'; n::text = '1.1'; CAST(n AS VARCHAR) LIKE '%0'; n = 1.1
"""
EQUAL_QUERIES = """
    SELECT id FROM @ ORDER BY email, id DESC
    SELECT lower(max(email)), lower(min(other)) FROM @
    SELECT a.id, b.id FROM @ a JOIN @ b ON a.email = b.other ORDER BY 1, 2
    SELECT count(*) FROM @ a JOIN @ b USING (email)
    SELECT id FROM (SELECT id, email AS e FROM @) s WHERE e = 'ANN-X.ORG' ORDER BY 1
    SELECT lower(email), count(*), count(email) FROM @ GROUP BY 1 ORDER BY 1
    SELECT count(DISTINCT ip) FROM @
    SELECT count(*) FROM (SELECT max(tz) AS last FROM @) s WHERE last = 'infinity'
    SELECT count(DISTINCT p), sum(p) FROM @ WHERE id < 3
    SELECT sum(p) FROM @ WHERE p <> 'NaN'
    SELECT count(*) FROM (SELECT * FROM @) s WHERE p::float8 > 0
    SELECT ps FROM @ WHERE id = 1
    SELECT id FROM @ ORDER BY f DESC, id
    SELECT count(DISTINCT f), max(f)::text IN ('NaN', 'nan'), min(f) FROM @
    SELECT id, shifted, usual[1] FROM @ ORDER BY 1
    SELECT a.id, b.id FROM @ a JOIN @ b ON a.x = b.y ORDER BY 1, 2
    SELECT count(*) FROM (SELECT min(x) AS least FROM @ WHERE x > 0) s WHERE least > 0.1
    SELECT a.id, b.id FROM @ a JOIN @ b ON a.c = b.s ORDER BY 1, 2
    SELECT a.id, b.id FROM @ a JOIN @ b ON a.c = b.v ORDER BY 1, 2
    SELECT id, n::text, n FROM @ ORDER BY 1
    SELECT m::text FROM (SELECT id, n AS m FROM @) s ORDER BY id
    SELECT n::text, count(*) FROM @ GROUP BY 1 ORDER BY min(id)
    SELECT n, count(*) FROM @ GROUP BY n ORDER BY n
    SELECT count(DISTINCT n), sum(n), max(n)::float8 FROM @
    SELECT unnest(shifted) FROM @ ORDER BY 1
    SELECT count(shifted), count(DISTINCT shifted[:]) FROM @ WHERE id < 3
"""
REFUSED = {
    r"lower\(email\)": """
        SELECT email FROM @ GROUP BY 1
        SELECT DISTINCT email FROM @
        SELECT count(DISTINCT email) FROM @
        SELECT string_agg(DISTINCT email, ',') FROM @
        SELECT email FROM @ UNION SELECT other FROM @
        SELECT count(*) OVER (PARTITION BY email) FROM @
        SELECT id FROM @ WHERE email ~ 'ann'
        SELECT replace(email, 'ann', '') FROM @
        SELECT strpos(email, 'ann') FROM @
        SELECT id FROM @ WHERE plain = email
        SELECT id FROM @ WHERE email IN (SELECT plain FROM @)
    """,
    r"lower\(emails\)": """
        SELECT DISTINCT emails FROM @
        SELECT id FROM @ WHERE emails && ARRAY['ann']
    """,
    r"CAST\(ip AS VARCHAR\)": """
        SELECT id FROM @ WHERE ip > '10.0.0.9'
        SELECT id FROM @ WHERE ip = net
        SELECT id FROM @ WHERE ip = ANY (ARRAY['10.0.0.9/32'])
        SELECT id FROM @ ORDER BY ip
    """,
    "to match both, write '9999-12-31'": "SELECT id FROM @ WHERE clash = 'infinity'",
    "with infinity only directly": """
        SELECT id FROM @ WHERE tz IN (SELECT 'infinity'::timestamptz)
        SELECT id FROM @ WHERE ts = ANY (ARRAY['infinity'::timestamp, now()::timestamp])
        SELECT id FROM @, (VALUES ('2026-01-01'::date), ('infinity')) v(last) WHERE day = last
    """,
    "compare the table's column itself": """
        SELECT id FROM @ WHERE date_trunc('day', ts) = 'infinity'
        SELECT id FROM @ WHERE isfinite(day + 1)
    """,
    r"CAST\(p AS DOUBLE\)": """
        SELECT p FROM @
        SELECT max(p) FROM @
        SELECT count(*) FROM @ WHERE p > 0
        SELECT id FROM @ ORDER BY p DESC LIMIT 1
        SELECT p, count(*) FROM @ GROUP BY p
    """,
    r"write \((shifted|grid|docs)\[:\]\)": """
        SELECT shifted[1] FROM @
        SELECT id FROM @ WHERE shifted[1] = 6
        SELECT shifted[1:1] FROM @
        SELECT grid[0][1] FROM @
        SELECT docs[1] FROM @
        SELECT s[1] FROM (SELECT shifted AS s FROM @) inner_query
        SELECT s[1] FROM (SELECT usual AS s FROM @ UNION ALL SELECT shifted FROM @) inner_query
        SELECT (coalesce(usual, shifted))[1] FROM @
        SELECT (array_append(shifted, 7))[1] FROM @
        SELECT (shifted || usual)[1] FROM @
        SELECT (shifted::bigint[])[1] FROM @
        SELECT (max(shifted))[1] FROM @
        SELECT array_position(shifted, 5) FROM @
        SELECT generate_subscripts(shifted, 1) FROM @
        SELECT id FROM @ WHERE shifted = usual
        SELECT id FROM @ WHERE shifted = '{5,6}'
        SELECT id FROM @ WHERE shifted IN (ARRAY[5, 6], ARRAY[7])
        SELECT id FROM @ WHERE usual IN (SELECT shifted FROM @)
        SELECT count(DISTINCT shifted) FROM @
        SELECT shifted FROM @ GROUP BY 1
        SELECT id FROM @ ORDER BY shifted, id
    """,
    r"_doc\.ps": """
        SELECT ps FROM @ WHERE id = 2
        SELECT ps FROM @ WHERE id = 3
    """,
}
DIALECTS = pytest.mark.parametrize("dialect", ["", "POSTGRES "])


@pytest.fixture(scope="module")
def t(tmp_path_factory):
    deployment = standalone(tmp_path_factory.mktemp("alder"), {})
    deployment.start()
    try:
        with source_database("") as pg, deployment.connect() as db:
            pair = Pair(pg, db)
            pair.write(TABLE)
            pair.follow()
            pair.check("id")
            yield pair
    finally:
        deployment.stop()


def lines(text):
    return [one.strip() for one in text.replace("\n", ";").split(";") if one.strip()]


def outcome(t, query):
    try:
        return t.read(query)
    except alder.Error as error:
        return str(error)


@DIALECTS
@pytest.mark.parametrize("zone", ["UTC", "Asia/Tokyo"])
def test_results_equal_those_of_postgres(t, dialect, zone):
    filters = [f"SELECT id FROM @ WHERE {one} ORDER BY 1" for one in lines(EQUAL_CONDITIONS)]
    t.db.execute(f"SET TimeZone = '{zone}'")
    differences = {
        query: (found, wanted)
        for query in filters + lines(EQUAL_QUERIES)
        if (found := outcome(t, dialect + query)) != (wanted := t.write(query))
    }
    assert not differences, "\n".join(map(str, differences.items()))


@DIALECTS
@pytest.mark.parametrize("remedy", REFUSED)
def test_other_queries_are_refused_with_a_remedy(t, dialect, remedy):
    for query in lines(REFUSED[remedy]):
        with pytest.raises(alder.Error, match=remedy):
            pytest.fail(f"{query} gives {t.read(dialect + query)}")


@pytest.mark.parametrize(
    "item", ["array_lower(shifted, 1)", "array_upper(shifted, 1)", "shifted::text"]
)
def test_the_bounds_of_a_shifted_array_are_refused(t, item):
    with pytest.raises(alder.Error, match="does not begin at index 1"):
        t.read(f"POSTGRES SELECT {item} FROM @")


def test_indexes_are_refused_from_the_first_shifted_array_until_a_copy_without_any(t):
    other = Pair(t.pg, t.db)
    other.write("CREATE TABLE @ (id int PRIMARY KEY, a int[]); INSERT INTO @ VALUES (1, '{5,6}')")
    other.follow()
    other.check("a[1]")
    other.write("UPDATE @ SET a[0] = 4")
    with pytest.raises(alder.Error, match="does not begin at index 1"):
        other.read("SELECT a[1] FROM @")
    other.write("UPDATE @ SET a = a[:]")
    t.db.change_sources(other.name, ["postgres1"], copy_again=True)
    eventually(lambda: outcome(other, "SELECT a[1] FROM @") == [(4,)], "the new copy")


@DIALECTS
def test_a_numeric_keeps_its_scale_in_changes_and_as_a_default(t, dialect):
    other = Pair(t.pg, t.db)
    other.write("CREATE TABLE @ (id int PRIMARY KEY, n numeric, large text)")
    other.write(f"INSERT INTO @ VALUES (1, 1.10, {LARGE})")
    other.follow()
    other.check("id")
    other.write("ALTER TABLE @ ADD later numeric DEFAULT 2.50")
    other.write("INSERT INTO @ VALUES (2, 3.000, '', 4.0), (3, NULL, '', NULL)")
    query = "SELECT id, n::text, later::text FROM @ ORDER BY 1"
    assert other.read(dialect + query) == other.write(query)
    other.write("UPDATE @ SET n = n * 1.0")
    assert other.read(dialect + query) == other.write(query)


def test_a_real_is_compared_with_each_value_of_a_repeated_query(t):
    for operator in ("=", "<", ">="):
        for number in (0.5, 0.1, 0.7, 0.10000000149011612, 123456792):
            query = f"SELECT id FROM {t.name} WHERE x {operator} {{}} ORDER BY 1"
            wanted = t.write(query.format(number))
            assert t.db.execute(query.format(number)).fetchall() == wanted
            assert t.db.execute(query.format("?"), [number]).fetchall() == wanted


@pytest.mark.parametrize("condition", ["x > 0.1", "0.7 >= x", "x = '0.1'", "x = 0.5"])
def test_a_real_is_compared_with_a_literal_by_its_index(t, condition):
    plan = t.db.execute(f"EXPLAIN SELECT id FROM {t.name} WHERE {condition}").fetchall()
    assert "for indexes: x " in str(plan)


def test_parameters_follow_the_same_rules(t):
    sql = f"SELECT id FROM {t.name} WHERE email = ? AND ts = ?"
    for email, time, ids in [
        ("ANN-x.org", "2026-01-01", [(2,)]),
        ("ANN-x.org", "infinity", [(1,)]),
        ("BOB-x.org", "-infinity", [(3,)]),
    ]:
        assert t.db.execute(sql, [email, time]).fetchall() == ids
