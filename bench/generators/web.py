"""A month of page views, as one table of 105 columns in time order.

Per row there are about 0.18 distinct visitors and URLs, 0.09 titles and 0.06 search phrases. URLs
have about 80 bytes, and 87 % of the phrases are empty. As in the tables of real trackers, most
columns are flags, small numbers and strings that are rarely set.
"""

from datetime import datetime
from pathlib import Path
from typing import Final

from bench.generators import tables
from bench.generators.tables import choices

START: Final = datetime(2025, 3, 1)
DAYS: Final = 30
SITES: Final = 2_000
COUNTRIES: Final = (
    "US", "DE", "IN", "BR", "GB", "FR", "JP", "PL", "ES", "IT", "CA", "MX", "NL", "TR", "SE", "KR",
)  # fmt: skip
_ID_FACTOR: Final = 6_364_136_223_846_793_005
_ID_LIMIT: Final = 1 << 62
_VISITOR_FLAGS: Final = (
    "is_bot", "has_touch", "has_adblock", "dark_mode", "reduced_motion", "do_not_track",
    "consent_ads", "consent_stats", "is_member", "is_subscriber", "uses_vpn", "saves_data",
)  # fmt: skip
_VIEW_FLAGS: Final = (
    "is_entry", "is_exit", "is_reload", "from_cache", "in_frame", "was_prefetched", "played_video",
    "used_search", "sent_form", "shared", "printed", "had_error", "saw_banner", "closed_banner",
)  # fmt: skip
_VISITOR_NUMBERS: Final = {
    "browser_major": 130, "browser_minor": 10, "os_major": 18, "screen_height": 1400,
    "pixel_ratio": 4, "cpu_cores": 16, "memory_gb": 32, "utc_offset": 24, "network_id": 40_000,
    "city_id": 9_000, "age_band": 7, "cohort": 52, "earlier_visits": 300,
}  # fmt: skip
_VIEW_NUMBERS: Final = {
    "dns_ms": 200, "connect_ms": 400, "tls_ms": 400, "first_byte_ms": 2_000, "paint_ms": 5_000,
    "input_delay_ms": 300, "layout_shifts": 12, "requests": 200, "redirects": 3, "clicks": 20,
    "scroll_percent": 101, "keystrokes": 60, "ads_shown": 8, "ads_clicked": 2, "cart_items": 6,
    "view_in_visit": 40, "viewport_width": 1900, "viewport_height": 1100, "script_errors": 3,
}  # fmt: skip
_PAGE_NUMBERS: Final = {
    "author_id": 5_000, "template_id": 30, "word_count": 4_000, "images": 40, "section_id": 120,
}  # fmt: skip
_RARE_STRINGS: Final = {
    "campaign": 400, "campaign_source": 40, "campaign_medium": 6, "campaign_term": 5_000,
    "coupon": 200, "experiment": 25, "variant": 4, "goal": 60, "form_name": 90, "video_name": 3_000,
    "error_name": 150, "partner": 70, "app_name": 12, "share_target": 9,
}  # fmt: skip


def visitor_id(number: int) -> int:
    """The id of a visitor. Visitors with small numbers have the most views."""
    return (number + 1) * _ID_FACTOR % _ID_LIMIT


def write(folder: Path, rows: int, seed: int) -> dict[str, Path]:
    """Returns the file of the table ``views``, generating it unless the folder exists."""
    pool = max(int(rows * 0.19), 1)
    columns = {
        "view_id": "(bits(i, 5) >> 2)::BIGINT",
        "seen": "moment",
        "seen_on": "moment::DATE",
        "site_id": "site",
        "visitor_id": f"((v + 1)::HUGEINT * {_ID_FACTOR} % {_ID_LIMIT})::BIGINT",
        "address": "uniform(v + (share(i, 6) < 0.1)::INTEGER * i, 7, 4294967296)",
        "url": _url("page", "site"),
        "title": "concat_ws(' ', "
        + ", ".join(f"some_word(page // 2, {salt})" for salt in range(8, 14))
        + ", CASE WHEN share(page // 2, 14) < 0.2 THEN '– Übersicht' END)",
        "referrer": f"CASE WHEN share(i, 15) < 0.3 THEN '' ELSE {_url('came', _site('came'))} END",
        "phrase": "CASE WHEN share(i, 16) < 0.87 THEN '' ELSE "
        "concat_ws(' ', some_word(asked, 17), some_word(asked, 18), some_word(asked, 19)) END",
        "channel": "one_of(i, 20, ['direct', 'search', 'internal', 'social', 'mail', 'ads'])",
        "country": f"one_of(v, 21, {choices(COUNTRIES)})",
        "region_id": "skewed(v, 22, 3000, 4)",
        "language": "one_of(v, 23, ['en', 'de', 'es', 'pt', 'fr', 'ja', 'pl', 'hi'])",
        "browser": "one_of(v, 24, ['Chrome', 'Safari', 'Firefox', 'Edge', 'Opera', 'Brave'])",
        "os": "one_of(v, 25, ['Android', 'Windows', 'iOS', 'macOS', 'Linux'])",
        "device": "one_of(v, 26, ['phone', 'desktop', 'tablet', 'tv'])",
        "device_model": "CASE WHEN share(v, 27) < 0.9 THEN '' ELSE word(skewed(v, 28, 160, 3)) END",
        "screen_width": "one_of(v, 29, [390, 1920, 412, 1366, 1536, 360, 1440, 2560, 820, 3840])",
        "status": "CASE WHEN share(i, 30) < 0.98 THEN 200 ELSE one_of(i, 31, [404, 301, 500]) END",
        "ad_id": "CASE WHEN share(i, 32) < 0.99 THEN 0 ELSE 1 + skewed(i, 33, 40, 2) END",
        "load_ms": "80 + skewed(i, 34, 12000, 4)",
        "stay_s": "skewed(i, 35, 1800, 5)",
        "page_bytes": "20000 + skewed(page, 36, 4000000, 3)",
        "spent_cents": "CASE WHEN share(i, 37) < 0.995 THEN 0 ELSE skewed(i, 38, 90000, 2) END",
        "page_key": "(bits(page, 39) >> 2)::BIGINT",
        "client_time": "moment + to_seconds(uniform(v, 40, 7200))",
        "bot_score": "round(pow(share(v, 41), 6), 3)",
    }
    drawn = [
        *((name, "(share(v, {}) < 0.1)::INTEGER") for name in _VISITOR_FLAGS),
        *((name, "(share(i, {}) < 0.06)::INTEGER") for name in _VIEW_FLAGS),
        *((name, f"skewed(v, {{}}, {size}, 3)") for name, size in _VISITOR_NUMBERS.items()),
        *((name, f"skewed(i, {{}}, {size}, 8)") for name, size in _VIEW_NUMBERS.items()),
        *((name, f"skewed(page, {{}}, {size}, 3)") for name, size in _PAGE_NUMBERS.items()),
        *(
            (name, f"CASE WHEN share(i, {{}}) < 0.97 THEN '' ELSE word(skewed(i, 42, {n}, 2)) END")
            for name, n in _RARE_STRINGS.items()
        ),
    ]
    columns |= {name: sql.format(salt) for salt, (name, sql) in enumerate(drawn, 100)}
    views = f"""
        SELECT {", ".join(f"{sql} AS {name}" for name, sql in columns.items())}
        FROM (
          SELECT i, TIMESTAMP '{START}' + to_seconds(i * {DAYS * 86_400} // {rows}) AS moment,
            skewed(i, 1, {pool}, 2) AS v, skewed(i, 2, {pool}, 2) AS page, {_site("page")} AS site,
            skewed(i, 3, {pool}, 3) AS came, skewed(i, 4, {rows * 0.13}, 3) AS asked
          FROM range({rows}) t(i))"""
    return tables.write(folder, {"views": views}, seed)


def _site(page: str) -> str:
    """The site of a page. Each of the sites 2 to 6 has about 1 % of the views."""
    return f"skewed({page}, 50, {SITES}, 3)"


def _url(page: str, site: str) -> str:
    first, second, third, fourth = (f"some_word({page}, {salt})" for salt in range(51, 55))
    return (
        f"concat('https://www.', word({site}), '.example/', word(uniform({page}, 55, 120)), '/', "
        f"{first}, '-', {second}, '-', {third}, '/', {page}, CASE WHEN share({page}, 56) < 0.5 "
        f"THEN concat('?from=', {fourth}, '&item=', hex(bits({page}, 57))) ELSE '.html' END)"
    )
