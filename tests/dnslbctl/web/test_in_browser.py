"""The page's script and style in Chromium, whose clock the tests control."""

import time
from contextlib import closing

import pytest

from dnslbctl.web.days import DAY_S
from dnslbctl.web.html.operator_page import OperatorPage
from dnslbctl.web.html.public_page import PublicPage
from dnslbctl.web.options import ServerOptions
from dnslbctl.web.public_names import Selection
from dnslbctl.web.server import PageServer
from tests.dnslbctl.shared_servers import MACHINES, labelled_names
from tests.dnslbctl.web.browser import PHONE, new_page, running_chromium
from tests.dnslbctl.web.views import make_report, outage, view_of

pytestmark = pytest.mark.slow

NAME_COUNT = 60
FIRST = "n000.example.org"
CAUSE = "<b>HTTP 503</b>"
SHOWN_ROWS = "#rows li:not([hidden])"
HOUR_S = 3600


@pytest.fixture(scope="module")
def browser():
    with running_chromium() as chromium:
        yield chromium


@pytest.fixture
def sim():
    return labelled_names(NAME_COUNT)


def publish(server, sim, age_s=-HOUR_S):
    """Publish a page. The default is in the future, so that a slow test cannot make it stale."""
    now_s = sim.now.wall
    outages = [outage(FIRST, (now_s // DAY_S - 3) * DAY_S + HOUR_S, 120, cause=CAUSE)]
    view = view_of(sim, make_report(sim.status.loadbalancers, now_s, outages))
    server.publish(OperatorPage().render(view._replace(updated_s=time.time() - age_s)))


@pytest.fixture
def server(sim):
    with closing(PageServer(ServerOptions("127.0.0.1", 0, frozenset()))) as page_server:
        publish(page_server, sim)
        yield page_server


@pytest.fixture
def page(browser, server):
    with new_page(browser) as opened:
        opened.clock.install()
        opened.goto(server.url)
        yield opened


def fail_web2_and_refresh(page, server, sim):
    sim.vote_all(dict.fromkeys(MACHINES["web2"], "down"))
    sim.wait(5)
    publish(server, sim)
    page.clock.fast_forward(5000)
    page.wait_for_selector("#servers .badge.bad")


def test_filters_combine_and_survive_a_refresh_and_a_reload(page, server, sim):
    page.select_option("#label", "tier=gold")
    page.fill("#q", "N01 web1")
    assert page.locator(SHOWN_ROWS).count() == 5
    fail_web2_and_refresh(page, server, sim)
    assert page.evaluate("document.activeElement.id") == "q"
    for _ in range(2):
        assert (page.input_value("#q"), page.input_value("#label")) == ("N01 web1", "tier=gold")
        assert page.locator(f"{SHOWN_ROWS}[data-state=degraded]").count() == 5
        assert page.text_content("#matches") == f"5 / {NAME_COUNT}"
        page.reload()
    page.select_option("#state", "healthy")
    assert (page.locator(SHOWN_ROWS).count(), page.is_visible("#no-match")) == (0, True)


def test_refresh_keeps_the_position_the_focus_and_the_selected_day(page, server, sim):
    row = page.locator('[id="name-n030.example.org"]')
    row.locator(".bar").focus()
    row.evaluate("(row) => row.scrollIntoView({block: 'center'})")
    page.keyboard.press("Home")
    top, tip = row.bounding_box()["y"], page.text_content("#tip")
    fail_web2_and_refresh(page, server, sim)
    # The alert above has pushed the list down, and each row has grown by its note.
    assert abs(row.bounding_box()["y"] - top) < row.bounding_box()["height"]
    assert row.evaluate("(row) => row.contains(document.activeElement)")
    assert (page.is_visible("#tip"), page.text_content("#tip")) == (True, tip)


def test_day_shows_its_outages_by_keyboard_and_by_pointer(page):
    lines = page.locator("#tip p")
    outage_lines = ["2023-11-11", f"01:00 down for 2m00s: {CAUSE}"]
    page.focus("#state")
    page.keyboard.press("Tab")
    assert lines.all_text_contents() == ["2023-11-14", "up"]
    page.keyboard.press("PageUp")
    assert lines.all_text_contents() == outage_lines
    page.keyboard.press("ArrowLeft")
    assert lines.all_text_contents() == ["2023-11-10", "up"]
    page.keyboard.press("Tab")
    assert "n001" in page.evaluate("document.activeElement.ariaLabel")
    page.keyboard.press("Escape")
    assert not page.is_visible("#tip")
    bar = page.locator(".bar").first
    bar.hover(position={"x": bar.bounding_box()["width"] * 86.5 / 90, "y": 20})
    assert lines.all_text_contents() == outage_lines


@pytest.mark.parametrize(
    ("age_s", "clock_error_s", "is_stale"),
    [(HOUR_S, -2 * HOUR_S, True), (-HOUR_S, 2 * HOUR_S, False)],
)
def test_staleness_does_not_depend_on_the_visitors_clock(
    browser, server, sim, age_s, clock_error_s, is_stale
):
    publish(server, sim, age_s)
    with new_page(browser) as page:
        page.clock.install(time=time.time() + clock_error_s)
        page.goto(server.url)
        page.wait_for_selector("#stale", state="visible" if is_stale else "hidden")
        assert page.is_visible("#headline") != is_stale
        assert page.title().startswith("STALE") == is_stale


def test_old_public_file_is_stale_when_it_is_opened(browser, sim, tmp_path):
    view = view_of(sim)._replace(updated_s=time.time() - HOUR_S)
    path = tmp_path / "index.html"
    path.write_text(PublicPage(Selection(frozenset([FIRST]), frozendict())).render(view))
    with new_page(browser) as page:
        page.goto(path.as_uri())
        assert "The current status is unknown" in page.inner_text("#stale")
        assert (page.is_visible("#stale"), page.is_visible("#headline")) == (True, False)


def test_page_fits_a_phone_in_both_themes(page, server, sim):
    sim.command("drain", "web3", reason="x" * 150)
    page.set_viewport_size(PHONE)
    fail_web2_and_refresh(page, server, sim)
    page.locator(".bar").first.focus()
    backgrounds = set()
    for theme in ("light", "dark"):
        page.emulate_media(color_scheme=theme)
        assert page.evaluate("document.documentElement.scrollWidth") <= PHONE["width"]
        backgrounds.add(page.evaluate("getComputedStyle(document.body).backgroundColor"))
    assert len(backgrounds) == 2
