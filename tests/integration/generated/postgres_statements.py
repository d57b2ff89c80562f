"""Rows and random statements in PostgreSQL's dialect.

The grammar maps a type to its expressions. `<int>` stands for an expression of that type, and
`«a¦b»` for one of the alternatives. The first line of each type needs no further expression.
"""

import random
import re
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal

import pyarrow as pa

ZONES = ["UTC", "UTC", "Europe/Berlin", "America/New_York", "Asia/Kolkata"]
TABLES = {
    "t": "id int8, n int8, f float8, p numeric(9,2), s text, b bool, ts timestamptz, d date, "
    "tags text[], sizes int8[]",
    "docs": "id int8, j jsonb",
}
_STRINGS = [
    "a_b",
    "axb",
    "A%b",
    "a\\b",
    "",
    " Pad ",
    "Ünï cöde",
    "12",
    "a\nb",
    "it's",
    "x,y,,z",
    "ab",
]


def tables():
    """The rows of each table. Their times include both changes of daylight saving time."""
    rng, count = random.Random(1), 24
    starts = [(2026, 3, 29), (2025, 10, 26), (2026, 3, 8, 5), (2024, 2, 29, 22), (1999, 12, 31, 22)]

    def column(make, kind):
        return pa.array([make(at) if rng.randrange(8) else None for at in range(count)], kind)

    def moment(at):
        later = timedelta(minutes=rng.randrange(200), microseconds=rng.randrange(60_000_000))
        return datetime(*starts[at % 5], tzinfo=UTC) + later

    def document():
        # The keys are in the order in which jsonb prints them.
        members = {
            "k": rng.choice([*_STRINGS, None]),
            "l": rng.choice([[], [1, 2], ["a", "b"], [{"x": 1}, {"x": 2, "y": "a, b: c"}]]),
            "m": rng.choice([1, "1", True, 2.5, None]),
            "n": rng.randrange(-3, 9),
            "o": {"x": rng.randrange(3), "y": rng.choice(["a", "b"])},
        }
        return {key: one for key, one in members.items() if rng.randrange(6)}

    columns = {
        "id": range(1, count + 1),
        "n": column(
            lambda _: rng.choice([-1, 1]) * rng.randint(1, 10 ** rng.randint(0, 4)), pa.int64()
        ),
        "f": column(lambda at: rng.randint(-400, 400) / (2, 8, 100)[at % 3], pa.float64()),
        "p": column(lambda _: Decimal(rng.randint(-9_999, 99_999)) / 100, pa.decimal128(9, 2)),
        "s": column(lambda at: _STRINGS[at % len(_STRINGS)], pa.string()),
        "b": column(lambda at: at % 3 == 0, pa.bool_()),
        "ts": column(moment, pa.timestamp("us", "UTC")),
        "d": column(lambda at: date(2023, 12, 31) + timedelta(at * 30), pa.date32()),
        "tags": column(lambda at: rng.sample(["a", "b", "c d", ""], at % 4), pa.list_(pa.string())),
        "sizes": column(lambda at: rng.sample(range(5), at % 3), pa.list_(pa.int64())),
    }
    documents = [{"id": at, "j": document() if at % 9 else None} for at in columns["id"]]
    return {"t": pa.table(columns), "docs": documents}


_GRAMMAR = r"""
int
    «n¦n¦id¦7¦2¦(-3)¦300¦5::smallint¦'12'::int¦4::bigint»
    (<int> «+¦-¦*¦/¦/¦%» <int>)
    (<int> «/¦%¦+¦&¦|¦#» «2¦300¦'3'»)
    («abs¦-»(<int>))
    «mod¦greatest¦least¦coalesce¦nullif»(<int>, <int>)
    «<float>¦<numeric>¦<int>¦<int>::text»::«int¦bigint¦integer¦int8»
    <bool>::int
    «length¦char_length¦octet_length¦ascii»(<text>)
    «strpos(<text>, 'b')¦position('a' in <text>)¦regexp_count(<text>, '[ab]')»
    (<date> - <date>)
    width_bucket(«<float>¦<numeric>», «0, 100¦50, -50», 5)
    «cardinality(<array>)¦array_length(<array>, 1)¦array_position(<array>, 'a')¦sizes[<small>]»
    «(j->>'n')::int¦(j->'n')::bigint¦(j#>>'{o,x}')::int¦jsonb_array_length(j->'l')»
    CASE WHEN <bool> THEN <int> ELSE <int> END
small
    «-2¦-1¦0¦1¦2¦3¦(id % 5 - 1)::int»
float
    «f¦f¦0.1::float¦'2.5'::double precision»
    (<float> «+¦-¦*¦/» «<float>¦<int>¦<numeric>»)
    «<int>¦<numeric>»::«float¦float8¦double precision»
    CAST(«<int>¦p» AS «float¦real»)
    «round¦floor¦ceil¦trunc¦sign»(«<float>¦<int>»)
    «sqrt¦ln¦log»(«abs(<float>) + 1¦id¦<float>»)
    «power(<float>, 2)¦(<int> ^ 2)¦exp(f / 100)¦(|/ id)»
    date_part('<field>', <time>)
numeric
    «p¦p¦1.5¦2.675¦100.0¦1e3¦(-0.5)¦'1.25'::numeric»
    (<numeric> «+¦-¦*¦/¦%» «<numeric>¦<int>»)
    (<int> «*¦/» <numeric>)
    «<int>¦<float>¦<numeric>¦(j->>'n')»::«numeric¦numeric¦decimal¦numeric(18,1)»
    «round¦trunc»(<numeric>«¦, 2¦, 1¦, -1¦, 4»)
    «floor¦ceil¦abs¦sign»(<numeric>)
    «coalesce¦greatest¦div»(<numeric>, «<numeric>¦<int>»)
    extract(<field> FROM <time>)
    extract(«year¦doy¦epoch¦dow» FROM <date>)
    extract(«epoch¦day¦hour¦second¦month» FROM <interval>)
    (floor(extract(epoch FROM <instant>) / 300) * 300)
field
    «year¦month¦day¦hour¦minute¦second¦milliseconds¦epoch¦dow¦isodow¦doy¦week¦quarter¦century»
text
    «s¦s¦s¦'a_b'::text¦text 'Hello World'¦E'a\\b'::text»
    (<text> || «<text>¦<int>¦<bool>¦<date>¦f¦p»)
    «<int>¦<bool>¦<date>¦<time>¦<interval>¦<array>¦sizes¦j¦f¦p¦(f * 1e14)¦round(<numeric>, 2)»::text
    «lower¦upper¦btrim¦trim¦ltrim¦rtrim¦initcap¦reverse¦md5¦pg_catalog.lower»(<text>)
    «btrim(<text>, 'ab')¦trim(«both¦leading¦trailing» 'a' FROM <text>)¦<text>::varchar(2)::text»
    «substring¦substr¦left¦right¦lpad¦rpad¦repeat»(<text>, <small>)
    substring(<text> FROM «<small> FOR 3¦2 FOR <small>¦<regex>»)
    split_part(<text>, «','¦'_'¦''», «1¦2¦-1»)
    «replace¦translate»(<text>, 'ab', 'X')
    regexp_replace(<text>, <regex>, «'X'¦'[\&]'¦'\1'»«¦, 'g'¦, 'gi'»)
    «concat(¦concat_ws('-', ¦format('%s and %L', ¦format('%2$5s%%%1$-4s', »<text>, «<int>¦<bool>¦f»)
    to_char(«<time>¦<date>», '<pattern>«-¦ ¦"T"¦%»<pattern>')
    to_char(«<numeric>¦n¦f», '«¦FM»«999¦000¦9,999¦990»«¦.00¦.99¦.09»')
    (<jsonb> ->> <key>)
    (j #>> <path>)
    «jsonb_typeof(<jsonb>)¦jsonb_extract_path_text(j, 'o', 'y')»
    «array_to_string(<array>, '/')¦tags[<small>]»
pattern
    «YYYY-MM-DD¦HH24:MI:SS¦HH12 AM¦Mon¦MONTH¦FMMonth¦Day¦dy¦FMDD¦MS¦US¦Q¦IYYY IW¦DDD¦D¦WW¦OF¦yy»
regex
    '«a.b¦^a¦b$¦(a)(.)¦\d+¦[[:upper:]]¦\yab\y¦(x|y),¦\s¦\w+¦[_%]»'
like
    '«a\_b¦a_b¦%\_%¦%\%%¦a\\b¦a%¦a\_%¦%b¦_¦%ü%»'
compare
    «=¦<>¦<¦<=¦>¦>=¦IS DISTINCT FROM»
bool
    «b¦b¦true¦'on'::bool¦(id > 9)»
    («<int>¦<numeric>¦<float>» <compare> «<int>¦<numeric>¦<float>¦'2'»)
    (<text> <compare> <text>)
    («<time>¦<date>» <compare> «<time>¦<date>¦'2026-03-08'»)
    (<instant> <compare> '2026-03-29 02:30:00«¦+02¦Z»')
    (<interval> <compare> «<interval>¦'1 day'»)
    (<text> «¦NOT »«LIKE¦ILIKE» <like>)
    (<text> «LIKE¦NOT ILIKE» «'%' || <like>¦ANY(ARRAY[<like>, <like>])¦ALL(ARRAY[<like>, '%b'])»)
    (<text> «¦NOT »SIMILAR TO '«a_b¦%(b|z)¦a.b¦[0-9]+¦a\_%»')
    (<text> «~¦~*¦!~¦!~*» <regex>)
    (<bool> «AND¦OR¦AND NOT» <bool>)
    (<any> IS «¦NOT »NULL)
    (<int> «¦NOT »«BETWEEN 1 AND <int>¦IN (1, 2, <int>)»)
    (<int> «= ANY¦<> ALL¦> ANY»(«'{1,2,7}'¦'{1,NULL}'¦ARRAY[2, 3]¦'{3,4}'::int[]¦sizes»))
    («<text>¦'a'» «= ANY¦<> ALL»(«<array>¦'{ab,"a_b"}'¦'{}'»))
    (<array> «@>¦<@¦&&¦=» «<array>¦'{a}'¦'{b,a}'»)
    (j @> '«{}¦{"n": 2}¦{"k": "ab"}¦{"o": {"y": "a"}}¦{"l": [{"x": 2}]}¦{"x": 1}¦{"m": 1.0}»')
    (<jsonb> «@> '[1]'¦@> '"a"'::jsonb¦? 'k'¦? 'a'¦?| ARRAY['x', 'm']¦?& '{k,n}'»)
    (j -> «'n'¦'m'¦'k'» <compare> «'1'¦'"ab"'¦'2.5'::jsonb¦j -> 'o' -> 'x'»)
time
    «<instant>¦<instant>¦<local>»
instant
    «ts¦ts¦ts¦timestamptz '2026-03-29 01:30:00+00'¦'2025-10-26 12:00'::timestamptz»
    (<instant> «+¦-» <interval>)
    date_trunc('«minute¦hour¦day¦week¦month¦quarter¦year»', «<instant>¦<instant>¦<date>»)
    date_trunc('day', <instant>, 'Asia/Tokyo')
    date_bin('«5 minutes¦1 day¦7 hours»', <instant>, «'2001-01-01'¦timestamptz '1990-01-01 00:02Z'»)
    (<local> AT TIME ZONE <zone>)
    «<local>¦<date>¦<instant>::text»::timestamptz
    to_timestamp(«n¦f¦1700000000»)
    to_timestamp('2026-03-08 «01¦14»:05:06.250000', 'YYYY-MM-DD HH24:MI:SS.US')
    «coalesce¦least»(<instant>, <time>)
local
    «timestamp '2026-03-29 02:30:00'¦ts::timestamp»
    (<instant> AT TIME ZONE <zone>)
    «<instant>¦<date>»::timestamp
    («<local>¦<date>» «+¦-» <interval>)
    date_trunc('«second¦day¦month»', <local>)
zone
    «'UTC'¦'Europe/Berlin'¦'America/Los_Angeles'¦'+02'¦'UTC-5:30'¦(interval '3 hours')»
date
    «d¦d¦date '2024-02-29'»
    «<time>::date¦date(<time>)¦CAST(<time> AS date)»
    (<date> «+¦-» <small>)
    «to_date('05 Mar 2026', 'DD Mon YYYY')¦to_date(d::text, 'YYYY-MM-DD')¦make_date(2026, 1, 31)»
interval
    «interval '1 day'¦interval '90 minutes'¦'1 mon 2 days'::interval¦(interval '1' year)»
    (<time> - <time>)
    age(<time>, <time>)
    (<interval> «* 2¦* 1.5¦/ 4¦* <small>¦+ <interval>¦- <interval>»)
    make_interval(«days => <small>¦0, 1, 2¦mins => 5, secs => f»)
key
    «'k'¦'n'¦'m'¦'o'¦'l'¦'x'¦'K'¦'0'¦0¦-1¦s»
path
    «'{o,y}'¦'{l,0}'¦'{l,-1,x}'¦'{k}'¦'{}'¦ARRAY['o', 'x']¦'{o}'::text[]»
jsonb
    «j¦j¦j¦(j -> 'l')¦'{"k": [1, null], "x": "a"}'::jsonb»
    (<jsonb> -> <key>)
    (j #> <path>)
    to_jsonb(«<int>¦<text>¦<bool>¦<time>¦<array>¦f»)
    «jsonb_build_object('k', <text>, 'n', <int>)¦jsonb_build_array(<int>, <jsonb>)»
array
    «tags¦tags¦ARRAY['a', 'b']¦'{a,"c d"}'::text[]»
    «string_to_array(<text>, ',')¦regexp_split_to_array(<text>, '[_,]')»
    regexp_match(<text>, <regex>)
    (<array> || «<array>¦<text>¦'{z}'»)
    «array_append¦array_remove»(<array>, 'a')
    ARRAY[<text>, <text>]
sortable
    «<int>¦<float>¦<numeric>¦<text>¦<bool>¦<time>¦<date>¦<interval>»
any
    «<sortable>¦<sortable>¦<sortable>¦<int>¦<text>¦<bool>¦<jsonb>¦<array>»
aggregate
    «count(*)¦count(DISTINCT s)¦count(*) FILTER (WHERE b)»
    «sum¦avg¦min¦max»(«<int>¦<numeric>¦f»)
    «min¦max»(«<time>¦<text>¦<date>»)
    «stddev¦var_pop»(«n¦p¦f»)
    «bool_or¦every»(<bool>)
    «array_agg¦jsonb_agg»(«<int>¦<text>» ORDER BY n DESC, id)
    «string_agg(<text>, ',' ORDER BY id)¦jsonb_object_agg(id, <int>)»
    percentile_«cont¦disc»(0.5) WITHIN GROUP (ORDER BY «n¦p¦f»)
    «sum(<int>) / count(*)¦round(avg(<int>), 2)¦100.0 * count(n) / count(*)»
direction
    «¦ DESC¦ DESC¦ NULLS FIRST¦ DESC NULLS LAST»
window
    «rank()¦ntile(3)¦lag(<int>)¦sum(<int>)¦avg(<numeric>)»
rows
    «generate_series(1, <small>)¦generate_series(d, d + 1, '12 hours')¦unnest(<array>)»
    «jsonb_array_elements«¦_text»(j -> 'l')¦jsonb_object_keys(j)¦regexp_split_to_table(s, ',')»
statement
    SELECT <any> FROM t ORDER BY t.id
    SELECT <any>, <any> AS Mixed FROM t ORDER BY t.id
    SELECT <any>, <any> FROM t ORDER BY t.id
    SELECT «sqrt(abs(<numeric>))¦power(p, 2)¦log(2, id)», <any> FROM t ORDER BY t.id
    SELECT id FROM t WHERE <bool> ORDER BY 1
    SELECT <sortable> AS x, id FROM t ORDER BY 1<direction>, 2 LIMIT 9
    SELECT <sortable> AS x, <aggregate> FROM t GROUP BY 1 ORDER BY 1<direction>
    SELECT <aggregate>, <aggregate> FROM t WHERE <bool>
    SELECT <window> OVER (ORDER BY «n¦s¦ts»<direction>, id) FROM t ORDER BY t.id
    SELECT «id, <rows> FROM t¦id, g.* FROM t, <rows> g» ORDER BY 1, 2
    SELECT x«¦ / 2¦ * 1.5» FROM (SELECT <int> x FROM t UNION SELECT <numeric> FROM t) u ORDER BY 1
"""
_RULES = {
    name: body.split("\n    ")[1:] for name, body in re.findall(r"\n(\w+)((?:\n .*)+)", _GRAMMAR)
}


def _expanded(rng, name, depth):
    lines = _RULES[name]
    text = rng.choice(lines) if depth > 0 else lines[0]
    while "«" in text:
        text = re.sub("«([^«»]*)»", lambda one: rng.choice(one[1].split("¦")), text)
    step = 0 if len(lines) == 1 else 1 if name == "statement" else rng.randint(1, 2)
    return re.sub(r"<(\w+)>", lambda one: _expanded(rng, one[1], depth - step), text)


def statement(number):
    """A time zone and a statement."""
    rng = random.Random(number)
    sql = _expanded(rng, "statement", rng.randint(2, 4))
    if re.search(r"\bj\b", sql):
        sql = re.sub(r"FROM t\b", "FROM t JOIN docs USING (id)", sql)
    return rng.choice(ZONES), sql
