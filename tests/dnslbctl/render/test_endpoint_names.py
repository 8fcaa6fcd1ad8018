"""Output names an endpoint by its address, and adds the check only to distinguish two."""

from dnslbctl.render.availability import availability_page
from dnslbctl.render.endpoints import namer
from dnslbctl.render.events import event_line
from dnslbctl.text.output import Terminal
from tests.dnslbctl.sample_data import availability_row

A, B = "192.0.2.1", "192.0.2.2"
PLAIN_TERMINAL = Terminal(width=None, colour=False, unicode=False)


def test_check_is_added_only_for_an_address_that_a_name_lists_twice():
    rows = [
        {
            "lb": "www",
            "address": A,
            "endpoint": f"http://{A}:80/",
            "asks": "http://www/",
            "site": None,
        },
        {"lb": "db", "address": A, "endpoint": f"tcp://{A}:3306", "service": "mysql", "site": None},
        {"lb": "db", "address": A, "endpoint": f"tcp://{A}:22", "site": None},
        {"lb": "db", "address": B, "endpoint": "tcp://10.0.0.2:22", "site": "fra"},
    ]
    expected_names = [A, f"{A} (mysql://{A}:3306)", f"{A} (tcp://{A}:22)", f"{B} (site fra)"]
    assert [*map(namer(rows), rows)] == expected_names


def test_availability_omits_the_checks_that_auto_detection_discarded():
    rows = [
        availability_row("www", f"https://{A}:443/", None, address=A, unknown_seconds=5),
        availability_row("www", f"http://{A}:80/", 1, address=A, unknown_seconds=5),
        availability_row("www", f"https://{B}:443/", None, address=B, unknown_seconds=5),
    ]
    lines = availability_page(rows, PLAIN_TERMINAL)[1:]
    assert [line.split()[:2] for line in lines] == [[A, "100"], [B, "unknown"]]


def test_event_shows_the_id_of_its_change_once():
    for message in ("www A: verified", "change 5f1c9a02 is held"):
        assert (
            event_line({"message": message, "id": "5f1c9a02"}, "", PLAIN_TERMINAL).count("5f1c9a02")
            == 1
        )
