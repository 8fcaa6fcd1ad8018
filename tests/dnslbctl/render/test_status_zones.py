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
