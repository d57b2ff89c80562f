select a.b, 1, -1, 1.5, .5, 1., 'x''y', true, null, x'ab', b'01', e'a\n', 1e3, 1_000, 1_0.5, 0x1F, interval 1 day, interval '1 day', date '2020-01-01', $ab, #1, default, -(1), - -1, -a, 99999999999999999999999999999999999999999999, n'a', 007, 1E+3, +1 from t
select "select", "a b", "A", _a, "1a", a1, "é", a$, name, "year", "text", "a""b", "left", "int", "between", "abort", "array", "position", "glob", "struct" as "name", 1 as "A", 2 as "value" from "order" "user"("a", "from")
select * exclude (a, s.t."c d") replace (2 as "b c") rename (t.f as "y y"), t.*, "a b".*, columns('a'), *columns(*), columns(* exclude a), columns(lambda c: c = 'a'), * like 'a', columns(t.*) from s.t x(a) tablesample 10%
select a between 1 and 2, a not between 1 and 2, case a when 1 then 2 end, a collate nocase, a collate "de.x", a in (1), a not in (1,2), a[1], a[1:2], a[:], a[1:2:3], a[:-:2], a[2:], (a).b, (a)."b c", f(a).b, array[1], array[], [x for x in a if x], x -> 1, (x,y) -> 1, lambda x: x, lambda x, "y z": x, a is null, a is not null, coalesce(a,b), try(a), not a, a and b and c, a or (b and c), (1+2)[1], 'a'[1], a is true, a in b, (select 1).a, 1::int.a
select a::decimal(3,2)[], try_cast(a as struct(a int, "b c" text)), a::enum('a','b'), a::int[3], a::s.foo, a::c.s.foo(1), a::map(int,int), a::union(a int), a::json, a::"my type", a::timestamp with time zone, a::timestamptz, a::interval, a::double precision, a::float(3), a::bit, a::varchar(3), a::text, a::date, a::variant, a::timestamp(3), a::numeric, a::bool, a::foo('a', 1), a::geometry, a::"select", a::"name", a::timetz, a::time with time zone, a::uuid, a::blob, a::tuple(int, int), a::list, a::"int", a::real, a::"decimal"(3), a::interval day, a::"timestamp", a::"INTERVAL"(3), a::"null", a::"left"
select f(a:=1), f("a b" => 1, 2), s.f(distinct a order by b desc nulls first, c asc nulls last) filter (where c) export_state, "select"(1), "A b"(1), left(a,1), a.b.c.d.f(), count(*), count(), sum(*), f(order by a), a ! , @a, ~a, a ** 2, a // 2, a ->> 'b', a like 'b' escape 'c', a not ilike b, a similar to b, a ~ b, a !~ b, a ^@ b, a operator(+) b, a operator(s.+) b, operator(-) a, a || b, position(a in b), extract(year from a), trim(both a from b), (1,2), {'a b':1}, map{1:2}, a at time zone 'x', grouping(a), if(a,b,c), nullif(a,b), mode() within group (order by a), a is distinct from b, a is not distinct from b, a <> b, a <= b, a glob b, a <=> b, current_date, substring(a from 1), "+"(1,2)
select sum(distinct a order by a) filter (where b) over (partition by a, b order by b desc nulls first rows between 1 preceding and 2 following exclude ties), lead(a,1,2 ignore nulls) over (), lag(a respect nulls) over (), row_number() over w, count(*) over (order by a), sum(a) over (rows unbounded preceding), sum(a) over (order by a range between unbounded preceding and unbounded following), sum(a) over (rows between unbounded preceding and unbounded following), sum(a) over (order by a groups between current row and 1 following exclude group), sum(a) over (order by a range 1 preceding exclude current row), sum(a) over (range between unbounded preceding and current row exclude ties), sum(a) over (partition by a rows current row), sum(a) over (range between current row and unbounded following), sum(a) over (groups between unbounded preceding and unbounded following), sum(a) over (order by a range between 1 following and unbounded following),sum(a) over (groups unbounded preceding), s.f(a := 1) over (), rank(order by a) over (), sum(a) over (range between unbounded preceding and 1 following), sum(a) over (range current row), sum(a) over (rows between unbounded preceding and unbounded following exclude ties) from t window w as ()
select exists(select 1), not exists (select 1), a > any (select 1), (select 1), array(select 1), a not in (select 1), a < all (select 1), a = any([1])
with recursive r(a) using key (a) as materialized (select 1 union select 2 from recurring.r), "q q"(a,"b c") as not materialized (select 1) select distinct on (a,b) a from r group by rollup(a,b) having 1 qualify 1 using sample 5 rows (reservoir, 3) order by all limit 10% offset 2
with recursive r(a,b) using key (a, min(b)) as (with z as (select 1) select 1,2 union all select 2,3 from r) from r
with recursive r as (select 1), q as ((select 1 order by 1) union all (select 2 limit 1)) from r
select 1 union all by name select 2 except select 3 order by 1 limit 1
with a as (select 1) select 1 union select 2 union select 3 intersect all select 4 except all select 5 union by name select 6 offset 3
from a join b using (c, "d e") asof left join d on 1, e natural join f positional join g, lateral (select 1) x(a), unnest(a) with ordinality u(a), (values (1,2),(2,3)) v, (a join b on 1) j(x), (select 1), range(1)
from a cross join b full join c on 1 right join d on 1 semi join e on 1 anti join f using (a) natural left join g asof join h using (a) join (i join j on 1) on 1
from a, b, c cross join (d cross join e)
values (1), (2) order by 1
from t pivot (sum(a), max(b) as m for b in (1 as x,'b', null, c, 1+1) (c,d) in ((1,2)) group by e, "f g") p(a)
from t unpivot include nulls (a for b in (c,d as e, (f,g), columns(*), 'x')) u
from t unpivot ((a,z) for b in ((f,g) as x))
unpivot t on a, b into name n value v
pivot t on a in (1), b in ('x') using sum(c) group by d order by 1
pivot t on a in myenum
from (describe select 1), (summarize t) x
describe t
from a join b approx nearest 2 by distance a.x
from a left join b exact nearest by similarity a.x
from a join by (type mark) b on 1
from range(3) r tablesample system(10 percent), t tablesample 5 rows, (select 1) tablesample bernoulli(1.5%) repeatable (4), (values (1)) v(a) tablesample 1 rows, (select 1) q(a) tablesample 1e-7%
from t using sample 10%
from t using sample reservoir(50 rows) repeatable (100) limit all offset 1
select distinct a from t where a group by all limit 1+1
select a from t group by (), a
select a from t group by () 
select a from t group by grouping sets ((), (a), (b,a))
select a from t group by grouping sets ((a), (a))
select a from t group by a, a, (b, c) order by a asc, b desc limit (1+1)% 
from t order by all desc nulls first fetch first 2 rows only
from 'a.csv', c.s.t, "a.b"."c"
((select distinct a from t order by a) limit 2)
select percentile_cont(0.5) within group (order by a desc), mode(order by a), mode(a order by b), mode() over (), mode() within group (order by a) filter (where b)
(with a as (select 1) select 1) union (with b as (select 1) select 2)
with q as (select 1) (with a as (select 1) select 1)
from (a join b on 1) tablesample 1%
from a left join lateral (select 1) b on true, a asof semi join b on 1, a natural anti join b, a join by (type right_semi) b on 1
select a from t group by grouping sets ((), ())
select a from t group by cube(a,b), c
select a from t group by grouping sets ((a,b))
