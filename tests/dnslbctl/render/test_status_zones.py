"""The zones in `dnslbctl status`, of which there may be thousands."""

import re
from dataclasses import replace

from dnslb.model.dns.records import ServerLag
from dnslbctl.render.status import status_page
from dnslbctl.text.output import Terminal
from tests.dnslbctl.render.messages import status
from tests.doubles.operations import NOW_WALL, VERIFIED_ZONE, ep, make_lb_view, make_status


def test_zones_with_problems_come_first_and_the_omitted_ones_are_counted() -> None:
    zones = [replace(VERIFIED_ZONE, name=f"c{i}.example") for i in range(30)]
    lag = ServerLag("ns2", False, "returns old records", (), 1, NOW_WALL, overdue=True)
    zones[27] = replace(zones[27], lagging=(replace(lag, overdue=False),))
    zones[28] = replace(zones[28], lagging=(lag,))
    zones[29] = replace(zones[29], error="refused", failure_count=1)
    lb = make_lb_view("www.example.org", ep("tcp://192.0.2.1:80"))
    message = status(make_status(lb, zones={zone.name: zone for zone in zones}))
    text = "\n".join(status_page(message, Terminal(width=None, colour=False, unicode=True)))
    assert [*map(int, re.findall(r"zone +c(\d+)\.example,", text))] == [29, 28, 27, *range(17)]
    assert "and 10 more zones" in text


def page_of_35_zones(width: int | None, **last_zone_fields: object) -> list[str]:
    zones = [replace(VERIFIED_ZONE, name=f"c{i}.example") for i in range(35)]
    zones[-1] = replace(zones[-1], **last_zone_fields)
    lb = make_lb_view("www.example.org", ep("tcp://192.0.2.1:80"))
    message = status(make_status(lb, zones={zone.name: zone for zone in zones}))
    return status_page(message, Terminal(width=width, colour=False, unicode=True))


def test_healthy_status_with_35_zones_fits_15_lines_of_a_terminal() -> None:
    lines = page_of_35_zones(80)
    assert len(lines) <= 15
    assert re.fullmatch(r"zones +35, all read within the last \S+", lines[-1])


def test_zone_with_a_problem_keeps_its_row_on_a_terminal() -> None:
    text = "\n".join(page_of_35_zones(120, error="refused", failure_count=1))
    assert re.findall(r"^zone +(\S+),", text, re.MULTILINE) == ["c34.example"]
    assert re.search(r"^zones +34 others, ", text, re.MULTILINE)


def test_unread_zone_is_counted() -> None:
    assert page_of_35_zones(80, last_read_wall=None)[-1].endswith("35, of which 1 not read yet")


def test_redirected_status_lists_healthy_zones() -> None:
    assert sum(line.startswith("zone ") for line in page_of_35_zones(None)) == 21


def test_unverified_zone_is_named_in_the_row_of_the_others() -> None:
    last_line = page_of_35_zones(120, unverified="verification is off")[-1]
    assert last_line.endswith("; c34.example unverified (verification is off)")


def page_with_sites(width: int | None, *healthy_counts: int) -> list[str]:
    """Return the page for 35 unverified zones, and sites of two addresses; the first is unused."""
    zone = replace(VERIFIED_ZONE, unverified="verification is off")
    zones = {f"c{i}.example": replace(zone, name=f"c{i}.example") for i in range(35)}
    lb = make_lb_view("www.example.org", ep("tcp://192.0.2.1:80"))
    message = status(make_status(lb, zones=zones))
    message["sites"] = [
        {
            "name": f"dc{number}",
            "names": 1,
            "addresses": {"total": 2, "living": healthy_count},
            "published_addresses": healthy_count if number else 0,
            "override": None,
        }
        for number, healthy_count in enumerate(healthy_counts)
    ]
    lines = status_page(message, Terminal(width=width, colour=False, unicode=True))
    return [" ".join(line.split()) for line in lines]


def test_healthy_sites_and_unverified_zones_fit_15_lines_of_a_terminal() -> None:
    lines = page_with_sites(80, *[2] * 8)
    assert len(lines) <= 15
    assert "sites dc0, dc1, dc2 and 5 more: all up; nothing published for dc0" in lines
    assert " ".join(lines).endswith("; unverified (verification is off)")


def test_site_with_a_failure_keeps_its_row_on_a_terminal() -> None:
    lines = [line for line in page_with_sites(80, 2, 1, 2) if line.startswith("site")]
    assert [line.partition(" up")[0] for line in lines] == [
        "site dc1: 1 of 2",
        "sites dc0, dc2: all",
    ]


def test_redirected_status_lists_healthy_sites() -> None:
    assert sum(line.startswith("site ") for line in page_with_sites(None, 2, 2, 2)) == 3
