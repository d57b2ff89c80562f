"""What an engineer asks of logs, with literals that are drawn from a seed."""

import random
from datetime import timedelta
from typing import Final

from bench.generators import logs, tables

RARE: Final = ("incident", "incident_any_case", "one_request")
"""The statements that search all lines for a rare substring."""
_NEWEST: Final = "ORDER BY logged DESC, line DESC"
_STATEMENTS: Final = {
    "incident": "SELECT count(*), max(logged) FROM logs WHERE message LIKE '%{incident}%'",
    "incident_any_case": "SELECT host, count(*) FROM logs WHERE message ILIKE '%{shouted}%' "
    "GROUP BY host ORDER BY host",
    "one_request": "SELECT logged, host, message FROM logs WHERE contains(message, '{request}') "
    "ORDER BY logged, line",
    "frequent_substring": "SELECT count(*) FROM logs WHERE message LIKE '%returned 404%'",
    "two_substrings": "SELECT service, count(*) FROM logs "
    "WHERE message LIKE '%Timeout%{thing}.internal%' GROUP BY service ORDER BY service",
    "rare_word": "SELECT level, count(*) FROM logs WHERE match(message, '{word}') "
    "GROUP BY level ORDER BY level",
    "noisy_hosts": "SELECT host, count(*) AS n FROM logs WHERE level = 'error' "
    "GROUP BY host ORDER BY n DESC, host LIMIT 10",
    "slow_tables": "SELECT regexp_extract(message, 'table ([a-z]+)', 1) AS name, count(*) AS n, "
    "max(duration_ms) FROM logs WHERE level = 'warn' GROUP BY name ORDER BY n DESC, name LIMIT 10",
    "histogram": "SELECT date_trunc('hour', logged) AS began, level, count(*) FROM logs "
    "GROUP BY began, level ORDER BY began, level",
    "histogram_of_matches": "SELECT date_trunc('minute', logged) AS began, count(*) FROM logs "
    "WHERE logged BETWEEN {since} AND {until} AND message ILIKE '%timeout%' "
    "GROUP BY began ORDER BY began",
    "newest_errors": "SELECT * FROM logs WHERE service = '{service}' AND level = 'error' "
    f"{_NEWEST} LIMIT 100",
    "newest_matches": f"SELECT * FROM logs WHERE message LIKE '%{{thing}}%' {_NEWEST} LIMIT 100",
    "newest_without_noise": "SELECT logged, message FROM logs WHERE host = '{service}-3' "
    f"AND message NOT LIKE '%/api/%' {_NEWEST} LIMIT 100",
}


def statements(lines: int, seed: int, data_seed: int) -> dict[str, str]:
    """The statements by name, for a table with that many lines that was made from ``data_seed``."""
    draw = random.Random(seed)
    since = logs.START + timedelta(hours=draw.randrange(24 * (logs.DAYS - 1)))
    incident, shouted = draw.sample(logs.INCIDENTS, 2)
    literals = {
        "incident": incident,
        "shouted": shouted.upper(),
        "request": logs.request_id(draw.randrange(lines // logs.LINES_PER_REQUEST), data_seed),
        "thing": tables.word(draw.randrange(200, 400)),
        "word": tables.word(draw.randrange(5_000, 20_000)),
        "service": draw.choice(logs.SERVICES[2:]),
        "since": f"TIMESTAMP '{since}'",
        "until": f"TIMESTAMP '{since + timedelta(hours=6)}'",
    }
    return {name: sql.format(**literals) for name, sql in _STATEMENTS.items()}
