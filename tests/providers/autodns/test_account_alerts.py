"""Account alerts: rejected credentials are reported at once, and password expiry daily."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest
import trio

from dnslb.errors import ProviderRefusal
from dnslb.model.views.status import NO_FACTS, AlertFacts, Severity
from dnslb.net.clock import FakeClock
from dnslb.providers.autodns.account_alerts import CHECK_INTERVAL_S, CHECK_RETRY_S, FIRST_CHECK_S
from tests.doubles.autodns.server import PASSWORD
from tests.providers.autodns.harness import WWW, ZONE, Stage

DAY_S = 86_400.0
WALL_AT = 1_767_225_600.0
NAMES = frozenset({WWW})


class Board:
    """Implements `dnslb.ports.Alerts`, and keeps each kind's severity, text and next step."""

    def __init__(self) -> None:
        self.rows: dict[str, tuple[Severity, str, str]] = {}

    def put(
        self,
        severity: Severity,
        kind: str,
        subject: str,
        sentence: str,
        next_step: str,
        facts: AlertFacts | None = NO_FACTS,
    ) -> None:
        assert subject == "autodns"
        self.rows[kind] = (severity, sentence, next_step)

    def clear(self, kind: str, subject: str | None = None) -> None:
        self.rows.pop(kind, None)


@pytest.fixture
async def board(stage: Stage, nursery: trio.Nursery) -> Board:
    """The alerts of the running provider."""
    board = Board()
    stage.provider = stage.make(clock=FakeClock(wall_at=WALL_AT), password=lambda: PASSWORD)
    nursery.start_soon(stage.provider.run, board)
    return board


def expires(stage: Stage, days: float) -> None:
    at = datetime.fromtimestamp(WALL_AT + days * DAY_S, UTC)
    stage.api.login_data = {"passwordExpires": at.isoformat(), "passwordExpired": False}


def logins(stage: Stage) -> list[float]:
    return [seen.at for seen in stage.api.seen if seen.path == "/login"]


async def test_password_expiry_is_checked_daily_after_an_initial_delay(
    stage: Stage, board: Board
) -> None:
    expires(stage, 31.5)
    await trio.sleep(FIRST_CHECK_S - 1)
    assert logins(stage) == []
    await trio.sleep(5)
    assert board.rows == {}
    await trio.sleep(3 * (CHECK_INTERVAL_S + FIRST_CHECK_S + 5))
    assert len(logins(stage)) == 4
    severity, sentence, next_step = board.rows["password-expiry"]
    assert (severity, sentence.partition(";")[0]) == (
        "warning",
        "the AutoDNS password expires in 28 days",
    )
    assert "reload (SIGHUP)" in next_step
    await trio.sleep(23 * DAY_S)
    assert board.rows["password-expiry"][0] == "critical"
    assert stage.api.sessions_open == 0


async def test_password_expiry_is_rechecked_after_reload(stage: Stage, board: Board) -> None:
    expires(stage, 3)
    await trio.sleep(FIRST_CHECK_S + 5)
    assert board.rows["password-expiry"][0] == "critical"
    stage.api.password = "another"
    expires(stage, 365)
    stage.provider.reload(lambda: "another")
    await trio.sleep(FIRST_CHECK_S + 5)
    assert board.rows == {}


async def test_failed_password_check_leaves_alerts_unchanged(
    stage: Stage, board: Board, caplog: pytest.LogCaptureFixture
) -> None:
    expires(stage, 20)
    await trio.sleep(FIRST_CHECK_S + 5)
    before = dict(board.rows)
    assert before
    stage.api.fail(status=502)
    await trio.sleep(CHECK_INTERVAL_S + FIRST_CHECK_S + 5)
    assert "could not check" in caplog.text
    assert board.rows == before
    await trio.sleep(CHECK_RETRY_S + FIRST_CHECK_S)
    assert len(logins(stage)) == 3
    stage.api.login_status = 401
    await trio.sleep(CHECK_INTERVAL_S + FIRST_CHECK_S + 5)
    assert len(logins(stage)) == 4
    assert board.rows["password-expiry"][0] == "warning"
    await trio.sleep(CHECK_RETRY_S * 2)
    assert len(logins(stage)) == 4, "a refused login is not repeated soon: it may lock the account"


async def test_rejected_credentials_raise_critical_alert_until_reload(
    stage: Stage, board: Board
) -> None:
    await stage.provider.read(ZONE, NAMES)
    assert board.rows == {}
    stage.api.password = "changed elsewhere"
    with pytest.raises(ProviderRefusal):
        await stage.provider.read(ZONE, NAMES)
    await trio.testing.wait_all_tasks_blocked()
    severity, sentence, next_step = board.rows["credentials-rejected"]
    assert severity == "critical"
    assert "requests are suspended" in sentence
    assert "SIGHUP" in next_step
    calls = len(stage.api.seen)
    await trio.sleep(3 * DAY_S)
    assert len(stage.api.seen) == calls, "the daily look does not call either"
    stage.api.password = PASSWORD
    stage.provider.reload(None)
    await trio.testing.wait_all_tasks_blocked()
    assert board.rows == {}
    await stage.provider.read(ZONE, NAMES)


async def test_name_servers_come_from_the_last_read_without_extra_call(stage: Stage) -> None:
    shown = ("a.ns14.net", "b.ns14.net", "c.ns14.net", "d.ns14.net")
    assert await stage.provider.name_servers(ZONE) == shown
    calls = len(stage.api.seen)
    zone = stage.api.zones.by_key[ZONE, "a.ns14.net"]
    assert await stage.provider.name_servers(ZONE) == shown
    assert len(stage.api.seen) == calls
    zone["nameServers"] = [{"name": "A.ns14.net."}, {"name": "?"}, {"ttl": 5}, "x", {"name": None}]
    await stage.provider.read(ZONE, NAMES)
    assert await stage.provider.name_servers(ZONE) == ("a.ns14.net",)
