"""The error for another product's key names dnslb's way, and that way works."""

import re

import pytest

from dnslb.config.tables.foreign_keys import ABSENT_TEXT_SETTING

LB = '[lb."www.example.org"]\nendpoints = ["https://192.0.2.1/"]\n'


@pytest.mark.parametrize(
    ("key", "advice"),
    [
        ("allow_insecure", "set ca to that certificate or its CA, and server-name"),
        ("insecureSkipVerify", "set ca to that certificate or its CA, and server-name"),
        ("retries", "set fall to the number of consecutive failures"),
        ("consecutive_up", "set rise to"),
        ("keyword", "set body to the text"),
        ("invertKeyword", ABSENT_TEXT_SETTING),
        ("weight", "[steer]"),
    ],
)
def test_error_names_the_setting_to_use(loader, key, advice):
    [in_table] = loader.problems(f"{LB}{key} = 1")
    assert advice in in_table
    [in_endpoint] = loader.problems(
        f'[lb]\n"www.example.org" = [{{ address = "192.0.2.1", {key} = 1 }}]'
    )
    assert advice in in_endpoint


def test_other_tables_get_no_advice_about_health_checks(loader):
    [problem] = loader.problems("[guard]\nretries = 3")
    assert "fall" not in problem


def test_suggested_expression_rejects_the_text_on_any_line(loader):
    [lb] = loader.load(LB + ABSENT_TEXT_SETTING.replace("TEXT", "Fatal error")).loadbalancers
    expression = lb.endpoints[0].monitor.http.body_regex
    assert re.search(expression, "<html>\nWelcome\n</html>")
    assert not re.search(expression, "<html>\nA Fatal error\n</html>")
