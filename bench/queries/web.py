"""What an analyst asks about page views, with literals that are drawn from a seed."""

import random
from datetime import timedelta
from typing import Final

from bench.generators import tables, web

_WEEK: Final = "seen_on BETWEEN {date} AND {week_end}"
_SITE: Final = "site_id = {site}"
_STATEMENTS: Final = {
    "totals": "SELECT count(*), sum(spent_cents), avg(stay_s), max(seen) FROM views",
    "date_range": "SELECT min(seen_on), max(seen_on) FROM views",
    "visitors": "SELECT count(DISTINCT visitor_id) FROM views",
    # Any ten groups are correct, so only their number can be compared.
    "some_groups": "SELECT count(n) FROM (SELECT count(*) AS n FROM views "
    "GROUP BY visitor_id, phrase LIMIT 10) AS picked",
    "narrow_segment": f"SELECT browser, count(*) FROM views WHERE {_SITE} AND {_WEEK} "
    "AND is_bot = 0 AND uses_vpn = 0 AND channel = 'search' GROUP BY browser ORDER BY browser",
    "first_titles": "SELECT title, view_id FROM views ORDER BY title, view_id LIMIT 10",
    "slowest_paints": "SELECT view_id, url FROM views "
    "ORDER BY paint_ms - first_byte_ms DESC, view_id LIMIT 10",
    "failures": "SELECT status, count(*) FROM views WHERE status >= 400 "
    "GROUP BY status ORDER BY status",
    "consent": "SELECT avg(consent_ads), avg(consent_stats), avg(do_not_track), avg(has_adblock) "
    "FROM views WHERE is_bot = 0",
    "load_phases": "SELECT device, avg(dns_ms), avg(connect_ms), avg(tls_ms), avg(first_byte_ms), "
    "avg(paint_ms), max(load_ms) FROM views GROUP BY device ORDER BY device",
    "load_quantiles": "SELECT browser, quantile_cont(load_ms, 0.5), quantile_cont(load_ms, 0.95) "
    f"FROM views WHERE {_WEEK} GROUP BY browser ORDER BY browser",
    "load_histogram": "SELECT floor(load_ms / {bucket_ms}) AS bucket, count(*) FROM views "
    "GROUP BY bucket ORDER BY bucket",
    # The time over budget, for 90 possible budgets.
    "budget_curve": "SELECT {budget_sums} FROM views",
    "audience": "SELECT count(DISTINCT visitor_id), count(DISTINCT address) FROM views",
    "catalogue": "SELECT count(DISTINCT url), count(DISTINCT title) FROM views",
    "daily_visitors": "SELECT seen_on, count(*), count(DISTINCT visitor_id) FROM views "
    "GROUP BY seen_on ORDER BY seen_on",
    "countries": "SELECT country, count(DISTINCT visitor_id) AS visitors, sum(spent_cents), "
    "avg(is_member), count(DISTINCT site_id) FROM views GROUP BY country "
    "ORDER BY visitors DESC, country",
    "platforms": "SELECT os, browser, browser_major, count(*) AS n FROM views "
    "GROUP BY os, browser, browser_major ORDER BY n DESC, os, browser, browser_major LIMIT 25",
    "weekly_rhythm": "SELECT day(seen) % 7 AS d, hour(seen) AS h, count(*), sum(clicks) FROM views "
    "GROUP BY d, h ORDER BY d, h",
    "campaigns": "SELECT campaign, sum(spent_cents) AS cents, count(DISTINCT visitor_id) "
    "FROM views WHERE campaign <> '' GROUP BY campaign ORDER BY cents DESC, campaign LIMIT 20",
    "top_pages": "SELECT url, count(*) AS n FROM views GROUP BY url ORDER BY n DESC, url LIMIT 20",
    "labelled_pages": "SELECT 'page' AS label, url, sum(stay_s) AS seconds FROM views "
    "GROUP BY label, url ORDER BY seconds DESC, url LIMIT 20",
    "read_titles": "SELECT title, count(*) AS n, avg(scroll_percent) FROM views "
    "WHERE stay_s > {stay_s} GROUP BY title ORDER BY n DESC, title LIMIT 20",
    "searches": "SELECT phrase, count(*) AS n, sum(is_exit), count(DISTINCT country) FROM views "
    "WHERE phrase <> '' GROUP BY phrase ORDER BY n DESC, phrase LIMIT 20",
    "search_landings": "SELECT phrase, title, count(*) AS n FROM views WHERE channel = 'search' "
    "GROUP BY phrase, title ORDER BY n DESC, phrase, title LIMIT 20",
    "loyal_visitors": "SELECT visitor_id, count(DISTINCT seen_on) AS days, sum(stay_s) AS seconds "
    "FROM views GROUP BY visitor_id ORDER BY days DESC, seconds DESC, visitor_id LIMIT 20",
    "visit_frequency": "SELECT n, count(*) FROM (SELECT count(*) AS n FROM views "
    "GROUP BY visitor_id) AS visitors GROUP BY n ORDER BY n LIMIT 30",
    "rereads": "SELECT visitor_id, page_key, count(*) AS n, sum(stay_s) FROM views "
    "GROUP BY visitor_id, page_key ORDER BY n DESC, visitor_id, page_key LIMIT 10",
    "bursts": "SELECT address, date_trunc('minute', seen) AS began, count(*) AS n, max(bot_score) "
    "FROM views GROUP BY address, began ORDER BY n DESC, address, began LIMIT 10",
    "busy_subnets": "SELECT address - address % 256 AS subnet, count(*) AS n FROM views "
    "WHERE uses_vpn = 0 GROUP BY subnet ORDER BY n DESC, subnet LIMIT 10",
    "referring_hosts": "SELECT regexp_extract(referrer, '//([^/]+)', 1) AS host, count(*) AS n, "
    "avg(stay_s) FROM views WHERE referrer <> '' GROUP BY host ORDER BY n DESC, host LIMIT 20",
    "long_links": "SELECT channel, max(strlen(url)), avg(strlen(referrer)) FROM views "
    "GROUP BY channel ORDER BY channel",
    "topic_share": "SELECT count(*), sum(stay_s) FROM views WHERE url LIKE '%{word}%'",
    "topic_any_case": "SELECT language, count(*) FROM views WHERE title ILIKE '%{upper_word}%' "
    "GROUP BY language ORDER BY language",
    "topic_examples": "SELECT site_id, count(*) AS n, min(url), min(title) FROM views "
    "WHERE title LIKE '%{word}%' AND url NOT LIKE '%?from=%' "
    "GROUP BY site_id ORDER BY n DESC, site_id LIMIT 10",
    "topic_sources": "SELECT country, min(referrer), max(phrase), count(*) FROM views "
    "WHERE referrer LIKE '%{word}%' OR phrase LIKE '%{word}%' GROUP BY country ORDER BY country",
    "topic_first_views": "SELECT * FROM views WHERE url LIKE '%{word}%' "
    "ORDER BY seen, view_id LIMIT 10",
    "slowest_views": "SELECT * FROM views WHERE country = '{country}' "
    "ORDER BY load_ms DESC, view_id LIMIT 10",
    "latest_purchases": "SELECT seen, visitor_id, url, spent_cents FROM views "
    "WHERE spent_cents > 0 ORDER BY seen DESC, view_id LIMIT 50",
    "title_index": "SELECT DISTINCT title FROM views WHERE title >= '{word}' "
    "ORDER BY title LIMIT 30",
    "one_visitor": "SELECT seen, url, referrer, stay_s FROM views WHERE visitor_id = {visitor} "
    "ORDER BY seen, view_id",
    "site_pages": f"SELECT url, count(*) AS n, avg(load_ms) FROM views WHERE {_SITE} "
    "AND is_bot = 0 GROUP BY url ORDER BY n DESC, url LIMIT 20",
    "site_exits": f"SELECT title, sum(is_exit) AS exits, count(*) FROM views WHERE {_SITE} "
    f"AND {_WEEK} GROUP BY title ORDER BY exits DESC, title LIMIT 20 OFFSET 20",
    "site_paths": "SELECT CASE WHEN channel = 'internal' THEN referrer ELSE channel END AS origin, "
    f"url, count(*) AS n FROM views WHERE {_SITE} GROUP BY origin, url "
    "ORDER BY n DESC, origin, url LIMIT 20",
    "site_hours": "SELECT date_trunc('hour', seen) AS began, count(*), count(DISTINCT visitor_id) "
    f"FROM views WHERE {_SITE} AND {_WEEK} GROUP BY began ORDER BY began",
    "site_funnel": "SELECT count(*), sum(searched), sum(searched * filled), "
    "sum(searched * filled * bought) FROM (SELECT max(used_search) AS searched, "
    "max(CASE WHEN cart_items > 0 THEN 1 ELSE 0 END) AS filled, "
    f"max(CASE WHEN spent_cents > 0 THEN 1 ELSE 0 END) AS bought FROM views WHERE {_SITE} "
    "GROUP BY visitor_id) AS visitors",
    "buyers_channels": "SELECT channel, count(*) FROM views WHERE visitor_id IN "
    f"(SELECT visitor_id FROM views WHERE spent_cents > 0 AND {_WEEK}) "
    "GROUP BY channel ORDER BY channel",
}


def statements(rows: int, seed: int) -> dict[str, str]:
    """The statements by name, for a table with that many rows."""
    draw = random.Random(seed)
    date = web.START.date() + timedelta(days=draw.randrange(web.DAYS - 7))
    word = tables.word(draw.randrange(300, 600))
    budget_ms = draw.randrange(100, 200)
    literals = {
        "date": f"DATE '{date}'",
        "week_end": f"DATE '{date + timedelta(days=6)}'",
        "site": draw.randint(2, 6),
        "visitor": web.visitor_id(draw.randint(rows // 1000, rows // 100)),
        "country": draw.choice(web.COUNTRIES[2:]),
        "word": word,
        "upper_word": word.upper(),
        "stay_s": draw.randrange(20, 40),
        "bucket_ms": draw.randrange(200, 300),
        "budget_sums": ", ".join(f"sum(load_ms - {budget_ms + 10 * n})" for n in range(90)),
    }
    return {name: sql.format(**literals) for name, sql in _STATEMENTS.items()}
