"""``expect`` lists codes and ranges, and refuses a pair that would hide a failed application."""

import pytest

from dnslb.config.tables.status_ranges import describe_mistyped_expect
from tests.config.loading import ConfigLoader

TABLE = '[lb."www.example.org"]\nendpoints = ["http://192.0.2.1/"]\nexpect = '


@pytest.mark.parametrize(
    ("value", "ranges"),
    [
        ('["200-299", 503]', (200, 299, 503, 503)),
        ('["200", "503"]', (200, 200, 503, 503)),
        ('["200-503"]', (200, 503)),
        ('["2xx", " 301 - 302 "]', (200, 299, 301, 302)),
        ("[200, 299, 401, 401]", (200, 299, 401, 401)),
        ("[200, 200, 503, 503]", (200, 200, 503, 503)),
        ("[200, 599]", (200, 599)),
    ],
)
def test_codes_and_ranges_are_read(loader: ConfigLoader, value, ranges):
    (lb,) = loader.load(TABLE + value).loadbalancers
    assert lb.endpoints[0].monitor.expect == ranges


@pytest.mark.parametrize("value", ["[200, 503]", "[301, 302, 200, 503]"])
def test_pair_that_ends_at_a_server_error_shows_both_ways_to_write_it(loader: ConfigLoader, value):
    (problem,) = loader.problems(TABLE + value)
    assert problem.endswith('write ["200", "503"], and for the range, ["200-503"]')


@pytest.mark.parametrize("value", ['["299-200"]', '["200-299", 600]', '["200-299", "ok"]'])
def test_invalid_item_gets_one_error(loader: ConfigLoader, value):
    (problem,) = loader.problems(TABLE + value)
    assert 'expected a status code from 100 to 599, or a range such as "200-299"' in problem


def test_number_that_may_be_a_greeting_points_to_expect_text():
    assert describe_mistyped_expect("220").endswith("check takes expect-text")
