"""Mirrored values compare as in PostgreSQL, or the query is refused with a remedy."""

import pytest
from deployment import standalone
from followed_table import Pair
from source_database import source_database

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


def test_parameters_follow_the_same_rules(t):
    sql = f"SELECT id FROM {t.name} WHERE email = ? AND ts = ?"
    for email, time, ids in [
        ("ANN-x.org", "2026-01-01", [(2,)]),
        ("ANN-x.org", "infinity", [(1,)]),
        ("BOB-x.org", "-infinity", [(3,)]),
    ]:
        assert t.db.execute(sql, [email, time]).fetchall() == ids
