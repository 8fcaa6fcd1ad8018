"""The healthy screen, and colours that are legible on dark and light backgrounds."""

from dataclasses import replace

import pytest

from dnslbctl.console.rows import RowFormatter
from dnslbctl.console.tables.events import EventTable
from dnslbctl.console.terminal.styles import DARK_PALETTE, LIGHT_PALETTE, Palette
from dnslbctl.state.viewmodel import ViewModel
from dnslbctl.text.output import Terminal
from tests.dnslbctl.console.driver import ConsoleDriver, run_console
from tests.dnslbctl.console.sample_data import BUSY_STATUS, DRAIN_OVERRIDE, endpoint_views
from tests.dnslbctl.daemon import Daemon
from tests.doubles.operations import NOW_WALL, ep, make_change, make_lb_view, make_status

pytestmark = pytest.mark.slow

CONTRAST_MIN = 4.5
"""The contrast that the Web Content Accessibility Guidelines require for text."""


def test_healthy_screen_summarizes_managed_names_and_last_change(daemon: Daemon) -> None:
    healthy_status = make_status(
        make_lb_view("www.example.org", *endpoint_views("192.0.2", 3)),
        changes=BUSY_STATUS.changes[-1:],
    )
    daemon.fake_ops.set_status(replace(healthy_status, operator=BUSY_STATUS.operator))

    async def scenario(driver: ConsoleDriver) -> None:
        await driver.wait_text("no alerts", "www.example.org A, published 1.40 s later")
        for text in (
            "names       1, all healthy",
            "endpoints   3, all up",
            "members     2 of 3 voters up; quorum 2",
            "▃  median 1.8 s, max 1.8 s",
            f"drain of {DRAIN_OVERRIDE.endpoint} expires in 30m00s",
        ):
            assert text in driver.text, driver.text

    run_console(daemon.path, scenario)


def test_names_are_not_all_healthy_while_a_change_is_held(daemon: Daemon) -> None:
    www_lb = make_lb_view("www.example.org", *endpoint_views("192.0.2", 3))
    daemon.fake_ops.set_status(make_status(www_lb, changes=(make_change(state="held"),)))

    async def scenario(driver: ConsoleDriver) -> None:
        await driver.wait_text("names       1 total, 1 with a change awaiting approval")

    run_console(daemon.path, scenario)


def test_an_endpoint_that_flaps_is_named(daemon: Daemon) -> None:
    flapping_endpoint = ep("http://192.0.2.13:80", flap_count=3)
    daemon.fake_ops.set_status(
        make_status(
            make_lb_view("www.example.org", *endpoint_views("192.0.2", 3), flapping_endpoint)
        )
    )

    async def scenario(driver: ConsoleDriver) -> None:
        expected_text = "flapping    192.0.2.13 in www.example.org"
        await driver.wait_text(
            "impact      none known: no address in DNS fails a check", expected_text
        )

    run_console(daemon.path, scenario)


def test_withdrawn_address_is_shown_as_cached_until_its_ttl_has_passed(daemon: Daemon) -> None:
    www_lb = make_lb_view(
        "www.example.org", *endpoint_views("192.0.2", 1), ep("http://192.0.2.13:80", flap_count=3)
    )
    recent_change = make_change(
        state="applied", applied_wall=NOW_WALL - 5, ttl_before=600, failed_to_applied_s=1
    )
    expired_change = replace(recent_change, applied_wall=NOW_WALL - 601)
    daemon.fake_ops.set_status(make_status(www_lb, changes=(recent_change,)))

    async def scenario(driver: ConsoleDriver) -> None:
        await driver.wait_text("impact      resolvers may still return 192.0.2.2")
        daemon.fake_ops.set_status(make_status(www_lb, changes=(expired_change,)))
        await driver.wait_text("impact      none known: no address in DNS fails a check")

    run_console(daemon.path, scenario)


def luminance(colour: str) -> float:
    channels = [int(colour[i : i + 2], 16) / 255 for i in (1, 3, 5)]
    linear_rgb = [c / 12.92 if c <= 0.04045 else ((c + 0.055) / 1.055) ** 2.4 for c in channels]
    return 0.2126 * linear_rgb[0] + 0.7152 * linear_rgb[1] + 0.0722 * linear_rgb[2]


def contrast_ratio(colour_a: str, colour_b: str) -> float:
    high_luminance, low_luminance = sorted((luminance(colour_a), luminance(colour_b)), reverse=True)
    return (high_luminance + 0.05) / (low_luminance + 0.05)


@pytest.mark.parametrize("palette", [DARK_PALETTE, LIGHT_PALETTE], ids=["dark", "light"])
def test_every_text_colour_has_enough_contrast_on_every_background(palette: Palette) -> None:
    colour_names = ("foreground", "muted", "blue", "orange", "vermilion", "purple")
    text_colours_by_name = {name: getattr(palette, name) for name in colour_names}
    backgrounds_by_name = {
        name: getattr(palette, name) for name in ("surface", "panel", "cursor_background", "field")
    }
    low_contrast_by_pair = {
        (text, background_name): round(contrast_ratio(colour, background), 1)
        for text, colour in text_colours_by_name.items()
        for background_name, background in backgrounds_by_name.items()
        if contrast_ratio(colour, background) < CONTRAST_MIN
    }
    assert not low_contrast_by_pair


@pytest.mark.parametrize(
    ("environ", "is_light"),
    [
        ({}, False),
        ({"COLORFGBG": "0;15"}, True),
        ({"COLORFGBG": "15;default;0"}, False),
        ({"COLORFGBG": "0;15", "DNSLB_THEME": "dark"}, False),
        ({"DNSLB_THEME": "light"}, True),
    ],
)
def test_light_background_is_detected_from_environment(
    environ: dict[str, str], is_light: bool
) -> None:
    assert Terminal.detect(environ, width=80, encoding="utf-8").is_light_theme is is_light


def test_a_theme_is_changed_while_it_runs(daemon: Daemon) -> None:
    async def scenario(driver: ConsoleDriver) -> None:
        driver.console.theme = "dnslb-light"
        await driver.settle()
        assert driver.console.styler.palette is LIGHT_PALETTE
        colour = driver.console.styler.style("bad").color
        assert colour is not None
        assert colour.name == LIGHT_PALETTE.vermilion

    run_console(daemon.path, scenario)


def test_only_the_focused_pane_highlights_its_row(daemon: Daemon) -> None:
    daemon.fake_ops.set_status(BUSY_STATUS)

    def highlighted_panes(driver: ConsoleDriver) -> set[str]:
        return {
            name
            for name, pane in driver.console.lists.panes.items()
            for y in range(pane.rows.size.height)
            for segment in pane.rows.render_line(y)
            if segment.style.bgcolor == driver.console.styler.cursor_style().bgcolor
        }

    async def scenario(driver: ConsoleDriver) -> None:
        for key, pane in (("2", "endpoints"), ("4", "changes")):
            await driver.press(key)
            assert highlighted_panes(driver) == {pane}

    run_console(daemon.path, scenario, size=(160, 45))


@pytest.mark.parametrize(("is_delaying", "tone"), [(False, "dim"), (True, "warn")])
def test_stall_stands_out_only_if_it_delays_withdrawals(is_delaying: bool, tone: str) -> None:
    model = ViewModel()
    event = {"seq": 1, "kind": "stall", "message": "stall", "delays_withdrawals": is_delaying}
    model.events.append(event)
    table = EventTable(RowFormatter(model, Terminal(width=80, colour=True, unicode=True)))
    table.lay_out(80)
    assert table.cells(1)[-1] == ("stall", tone)
