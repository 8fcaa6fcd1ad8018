"""``dnslbctl report``, from its options through the route to the text, JSON and CSV."""

import csv
import json
import time
from collections.abc import Iterator

import pytest

from dnslb.control.handlers import ControlHandlers
from dnslb.control.history.queries import HistoryQueries
from dnslb.model.votes.availability import HealthHistory
from dnslbctl.connection.session import CommandSession
from dnslbctl.text.output import Terminal
from tests.dnslbctl.daemon import running_daemon
from tests.dnslbctl.report_samples import UP, SampleArchive, down, history_of
from tests.doubles.operations import NOW_WALL, ep, make_lb_view, make_status

SHOP, BLOG = "shop.example.org", "blog.example.org"
SERVER = "192.0.2.1"
SINCE_WALL = NOW_WALL - 2 * 86400
STATUS = make_status(
    make_lb_view(SHOP, ep(f"tcp://{SERVER}:80")), make_lb_view(BLOG, ep("tcp://192.0.2.2:80"))
)


@pytest.fixture(scope="module")
def socket_path(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    path = tmp_path_factory.mktemp("report") / "s"
    with running_daemon(path, STATUS):
        yield str(path)


@pytest.fixture
def report(cli, socket_path, monkeypatch):
    """Return a function that runs the command against a history of the names' changes."""

    def run(arguments: str = "", names=None, *, width: int | None = None):
        steps = names or [
            (0, UP, SHOP, BLOG),
            (3600, down("upgrade", "planned"), SHOP),
            (10800, down("HTTP 503"), SHOP),
            (11520, UP, SHOP),
            (90000, ("partly-down", (("connection refused", ("192.0.2.2",)),)), BLOG),
            (90240, UP, BLOG),
        ]
        servers = [(0, UP, SERVER, "192.0.2.2"), (172_740, down("timeout"), SERVER)]
        history = history_of(SINCE_WALL, NOW_WALL, steps, servers)
        monkeypatch.setattr(ControlHandlers, "_history", history)
        terminal = Terminal(width=width, colour=False, unicode=True)
        monkeypatch.setattr(CommandSession, "terminal", terminal)
        return cli.ctl("--socket", socket_path, "report", *arguments.split())

    return run


def test_one_command_lists_last_weeks_outages_with_their_causes(report) -> None:
    assert report() == (
        0,
        """\
NAME              START                 DURATION  KIND         CAUSE
all names         2025-12-25 00:00:00Z  5d00h     no data      nothing was recorded
shop.example.org  2025-12-30 01:00:00Z  2h00m     planned      upgrade
shop.example.org  2025-12-30 03:00:00Z  12m00s    down         HTTP 503
blog.example.org  2025-12-31 01:00:00Z  4m00s     partly down  192.0.2.2: connection refused

Uptime from 2025-12-25 00:00:00Z to 2026-01-01 00:00:00Z:
NAME                UPTIME  OUTAGES    DOWN  PLANNED  NO DATA
shop.example.org  99.565 %        1  12m00s    2h00m        -
blog.example.org     100 %        0       -        -        -
Nothing was recorded for 5d00h; time without data is not counted.
""",
        "",
    )


@pytest.mark.parametrize("arguments", ["--by server", SERVER, "shop --by server"])
def test_servers_failure_that_has_not_ended(report, arguments) -> None:
    _, text, _ = report(f"{arguments} --since 1h")
    assert f"{SERVER}  2025-12-31 23:59:00Z  1m00s so far  down  timeout" in text


def test_dates_select_whole_days(report) -> None:
    _, text, _ = report("--since 2025-12-31 --until 2026-02-01 --json")
    value = json.loads(text)
    assert (value["since"], value["until"]) == ("2025-12-31T00:00:00Z", "2026-01-01T00:00:00Z")
    assert [outage["name"] for outage in value["outages"]] == [BLOG]


@pytest.fixture
def berlin_time() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "CET-1")
        time.tzset()
        yield
    time.tzset()


@pytest.mark.usefixtures("berlin_time")
def test_local_applies_to_dates_and_to_csv(report) -> None:
    _, text, _ = report("blog --since 2025-12-31 --local --csv")
    assert text.splitlines() == [
        "name,kind,since,ended_at,seconds,cause,available",
        (
            f"{BLOG},partly-down,2025-12-31T02:00:00+01:00,2025-12-31T02:04:00+01:00,240.0,"
            "192.0.2.2: connection refused,"
        ),
        f"{BLOG},total,2025-12-31T00:00:00+01:00,2026-01-01T01:00:00+01:00,,,1.0",
    ]


@pytest.mark.parametrize(
    ("cause", "cell"),
    [
        ("=1+1", "'=1+1"),
        (" @SUM(A1)", "' @SUM(A1)"),
        ("-2;+3", "'-2;'+3"),
        ("\t=1\n\x1b[2J", r"\x09=1\x0a\x1b[2J"),
        ('a, "b"', 'a, "b"'),
    ],
)
def test_cause_stays_text_in_a_spreadsheet(report, cause, cell) -> None:
    _, text, _ = report("--since 1d --csv", [(0, down(cause), SHOP)])
    assert next(csv.DictReader(text.splitlines()))["cause"] == cell


def test_terminal_folds_one_failure_of_many_names(report) -> None:
    names = [f"n{number:02}.example.org" for number in range(60)]
    steps = [(0, UP, *names), (60, down("timeout"), *names[:30]), (120, UP, *names[:29])]
    steps.append((180, UP, names[29]))
    _, text, _ = report("--since 2d", steps, width=120)
    assert "▸ 30 names  2025-12-30 00:01:00Z  up to 2m00s  down  timeout (n00.example.org, " in text
    assert text.endswith("\n40 other names: 99.965 % or better\n")
    _, text, _ = report("--since 2d --expand", steps, width=120)
    assert (text.count("timeout"), text.count(" %")) == (30, 60)


def test_period_before_the_history_has_no_uptime(report) -> None:
    _, text, _ = report("--since 2020-01-01 --until 2020-02-01")
    assert text == "No data from 2020-01-01 00:00:00Z to 2020-02-01 00:00:00Z.\n"


@pytest.mark.parametrize(
    ("arguments", "exit_code", "message"),
    [
        ("--since 2025-13-01", 1, "invalid time '2025-13-01'"),
        ("--since 1d --until 2d", 1, "is before since"),
        ("--since 2030-01-01", 1, "is in the future"),
        ("--label customer", 2, "expected KEY=VALUE"),
        ("--label customer=none", 1, "no name matches customer=none"),
        ("--by name,server", 2, "--by takes either name or server"),
        (f"{SERVER} --by name", 2, "SERVER cannot be combined"),
        ("--csv --json", 2, "cannot be combined"),
        ("wiki.example.org", 1, "unknown load balancer wiki.example.org"),
    ],
)
def test_bad_input_gets_one_clear_error(report, arguments, exit_code, message) -> None:
    actual_code, text, error = report(arguments)
    assert (actual_code, text) == (exit_code, "")
    assert message in error


@pytest.mark.parametrize(
    ("arguments", "width", "has_endpoints"),
    [("", 120, False), ("--expand", 120, True), (SHOP, 120, True), ("", None, True)],
)
def test_availability_on_a_terminal_lists_endpoints_only_for_one_name(
    cli, socket_path, monkeypatch, arguments, width, has_endpoints
) -> None:
    timelines = {key: [(SINCE_WALL, "up")] for key in ("", f"tcp://{SERVER}:80")}
    archive = SampleArchive()
    history = HealthHistory({SHOP: timelines, BLOG: timelines})
    archive.health = lambda since_wall, name, with_withdrawals: history
    monkeypatch.setattr(ControlHandlers, "_history", HistoryQueries(archive))
    monkeypatch.setattr(
        CommandSession, "terminal", Terminal(width=width, colour=False, unicode=True)
    )
    _, text, _ = cli.ctl("--socket", socket_path, "availability", *arguments.split())
    assert (SHOP in text, SERVER in text) == (True, has_endpoints)
