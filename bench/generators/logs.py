"""A week of application logs in time order, as one table whose messages have about 100 bytes.

Messages are templates filled with words, numbers and identifiers, so nearly all are distinct.
Eight consecutive lines belong to one request. About one line in 200,000 reports an incident.
"""

from datetime import datetime
from pathlib import Path
from typing import Final

from bench.generators import tables
from bench.generators.tables import choices

START: Final = datetime(2025, 6, 2)
DAYS: Final = 7
LINES_PER_REQUEST: Final = 8
SERVICES: Final = (
    "gateway", "catalog", "search", "cart", "checkout", "billing", "mailer", "accounts", "media",
)  # fmt: skip
INCIDENTS: Final = (
    "checksum mismatch in block",
    "certificate has expired for peer",
    "deadlock detected on table",
    "no space left on volume",
)
_INCIDENT_SHARE: Final = 5e-6


def write(folder: Path, lines: int, seed: int) -> dict[str, Path]:
    """Returns the file of the table ``logs``, generating it unless the folder exists."""
    logs = f"""
        SELECT i AS line, TIMESTAMP '{START}' + to_milliseconds(i * {DAYS * 86_400_000} // {lines})
            AS logged,
          CASE WHEN kind < 0.02 THEN 'error' WHEN kind < 0.07 THEN 'warn'
            WHEN kind < 0.8 THEN 'info' ELSE 'debug' END AS level,
          service, concat(service, '-', uniform(i, 6, 24)) AS host, ms AS duration_ms,
          concat(CASE
            WHEN kind < {_INCIDENT_SHARE} THEN concat('Giving up: ',
              {choices(INCIDENTS)}[1 + uniform(i, 7, {len(INCIDENTS)})], ' ', thing, '_', number)
            WHEN kind < 0.01 THEN concat('Timeout after ', ms, ' ms while calling ', thing,
              '.internal:8443, attempt ', 1 + number % 3, ' of 3')
            WHEN kind < 0.02 THEN concat('Unhandled ValueError in ', thing, '.py line ',
              number % 900, ': unexpected value "', other, '"')
            WHEN kind < 0.07 THEN concat('Slow query on table ', thing, ' took ', ms,
              ' ms and returned ', number % 5000, ' rows')
            WHEN kind < 0.55 THEN concat(one_of(i, 8, ['GET', 'POST', 'PUT']), ' /api/v2/', thing,
              '/', number, ' returned ', one_of(i, 9, [200, 200, 200, 204, 304, 404]), ' in ', ms,
              ' ms to 10.', number % 7, '.', uniform(i, 10, 256), '.', uniform(i, 11, 256))
            WHEN kind < 0.7 THEN concat('User ', other, '@', thing,
              '.example signed in from ', one_of(i, 12, ['Berlin', 'São Paulo', 'Zürich', '東京']))
            WHEN kind < 0.8 THEN concat('Published message ', number, ' to topic ', thing,
              ' partition ', number % 32)
            ELSE concat('Cache ', one_of(i, 13, ['hit', 'miss']), ' for key ', thing, ':', other,
              ':', number, ', expires in ', number % 3600, ' s') END,
            ' request_id=', left(md5(concat('{seed}/', i // {LINES_PER_REQUEST})), 16)) AS message
        FROM (
          SELECT i, share(i, 0) AS kind, one_of(i, 1, {choices(SERVICES)}) AS service,
            1 + skewed(i, 2, 8000, 6) AS ms, word(skewed(i, 3, 400, 2)) AS thing,
            some_word(i, 4) AS other, uniform(i, 5, 1000000) AS number
          FROM range({lines}) t(i))"""
    return tables.write(folder, {"logs": logs}, seed)
