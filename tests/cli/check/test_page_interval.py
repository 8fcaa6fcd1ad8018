"""The note of `dnslb check` on long page intervals."""

from dnslb.cli.check.page_interval import describe_page_interval
from tests.decide.auto_check_servers import auto_checked_balancer


def note_for(name_count: int) -> str:
    lbs = [auto_checked_balancer("192.0.2.1", name=f"s{i}.example.org") for i in range(name_count)]
    return describe_page_interval((*lbs, auto_checked_balancer("192.0.2.2")))


def test_interval_within_a_minute_is_not_mentioned() -> None:
    assert note_for(40) == ""


def test_longer_interval_is_reported_with_its_server() -> None:
    assert note_for(41).startswith(
        "80 s on 192.0.2.1, so one broken website can go unnoticed for up to 2 minutes;"
    )
