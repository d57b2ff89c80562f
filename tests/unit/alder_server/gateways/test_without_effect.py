"""The page of what is accepted without effect has exactly the names in the code's lists."""

import re
from pathlib import Path

import pytest

from alder_server.gateways.http import accepted
from alder_server.gateways.http.elasticsearch import actions, definitions, records, routes
from alder_server.gateways.postgres.session import standard_settings

PAGE = Path(__file__).parents[4] / "docs/reference/without-effect.md"
LISTS = {
    "URL parameters": routes.IGNORED_PARAMETERS,
    "bulk actions": actions.IGNORED,
    "updates": records.IGNORED_IN_UPDATE,
    "index settings": definitions.SETTINGS,
    "mappings": definitions.MAPPINGS,
    "templates": definitions.TEMPLATES,
    "lifecycle policies": definitions.POLICY_ACTIONS,
    "aliases": definitions.ALIAS_OPTIONS,
    "headers that are refused outside GET": accepted.REFUSED_HEADERS,
    "charsets": accepted.CHARSETS,
    "settings": standard_settings.IGNORED,
}


@pytest.mark.parametrize("row", LISTS)
def test_a_row_of_the_page_equals_its_list(row):
    [cell] = re.findall(rf"^\| {row} \|(.*)\|$", PAGE.read_text(), re.MULTILINE)
    assert re.findall("`(.*?)`", cell) == sorted(LISTS[row])
