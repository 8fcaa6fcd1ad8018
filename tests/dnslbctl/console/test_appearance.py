"""The healthy screen, and colours that are legible on dark and light backgrounds."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dnslbctl.console.terminal.styles import DARK, LIGHT, Palette
from dnslbctl.text.output import Terminal
from tests.dnslbctl.console.driver import ConsoleDriver, drive
from tests.dnslbctl.console.sample_data import CROWD, DRAINED, endpoint_views
from tests.dnslbctl.daemon import Daemon
from tests.doubles.operations import NOW_WALL, change, ep, lb, make_status

CONTRAST_MIN = 4.5
"""The contrast that the Web Content Accessibility Guidelines require for text."""


def test_healthy_screen_summarizes_managed_names_and_last_change(daemon: Daemon) -> None:
    well = make_status(
        lb("www.example.org", *endpoint_views("192.0.2", 3)), changes=CROWD.changes[-1:]
    )
    daemon.fake_ops.set_status(replace(well, operator=CROWD.operator))

    async def hand(driver: ConsoleDriver) -> None:
        await driver.until_shown("no alerts", "www.example.org A, published 1.40 s later")
        for shown in (
            "names       1, all healthy",
            "endpoints   3, all up",
            "members     2 of 3 voters up; quorum 2",
            "▃  median 1.8 s, max 1.8 s",
            f"drain of {DRAINED.endpoint} expires in 30m00s",
        ):
            assert shown in driver.text, driver.text

    drive(daemon.path, hand)


def test_names_are_not_all_healthy_while_a_change_is_held(daemon: Daemon) -> None:
    www = lb("www.example.org", *endpoint_views("192.0.2", 3))
    daemon.fake_ops.set_status(make_status(www, changes=(change(state="held"),)))

    async def hand(driver: ConsoleDriver) -> None:
        await driver.until_shown("names       1 total, 1 with a change awaiting approval")

    drive(daemon.path, hand)


def test_an_endpoint_that_flaps_is_named(daemon: Daemon) -> None:
    flaps = ep("http://192.0.2.13:80", flaps=3)
    daemon.fake_ops.set_status(
        make_status(lb("www.example.org", *endpoint_views("192.0.2", 3), flaps))
    )

    async def hand(driver: ConsoleDriver) -> None:
        told = "flapping    192.0.2.13 in www.example.org"
        await driver.until_shown("impact      none known: no failed address is in DNS", told)

    drive(daemon.path, hand)


def test_withdrawn_address_is_shown_as_cached_until_its_ttl_has_passed(daemon: Daemon) -> None:
    www = lb("www.example.org", *endpoint_views("192.0.2", 1), ep("http://192.0.2.13:80", flaps=3))
    recent = change(
        state="applied", applied_wall=NOW_WALL - 5, ttl_before=600, failed_to_applied_s=1
    )
    expired = replace(recent, applied_wall=NOW_WALL - 601)
    daemon.fake_ops.set_status(make_status(www, changes=(recent,)))

    async def hand(driver: ConsoleDriver) -> None:
        await driver.until_shown("impact      resolvers may still return 192.0.2.2")
        daemon.fake_ops.set_status(make_status(www, changes=(expired,)))
        await driver.until_shown("impact      none known: no failed address is in DNS")

    drive(daemon.path, hand)


def luminance(colour: str) -> float:
    channels = [int(colour[i : i + 2], 16) / 255 for i in (1, 3, 5)]
    linear = [c / 12.92 if c <= 0.04045 else ((c + 0.055) / 1.055) ** 2.4 for c in channels]
    return 0.2126 * linear[0] + 0.7152 * linear[1] + 0.0722 * linear[2]


def contrast(one: str, other: str) -> float:
    brighter, darker = sorted((luminance(one), luminance(other)), reverse=True)
    return (brighter + 0.05) / (darker + 0.05)


@pytest.mark.parametrize("palette", [DARK, LIGHT], ids=["dark", "light"])
def test_every_text_colour_has_enough_contrast_on_every_background(palette: Palette) -> None:
    tones = ("foreground", "muted", "blue", "orange", "vermilion", "purple")
    texts = {name: getattr(palette, name) for name in tones}
    dns_setups = {name: getattr(palette, name) for name in ("surface", "panel", "cursor", "field")}
    weak = {
        (text, dns_setup): round(contrast(colour, behind), 1)
        for text, colour in texts.items()
        for dns_setup, behind in dns_setups.items()
        if contrast(colour, behind) < CONTRAST_MIN
    }
    assert not weak


@pytest.mark.parametrize(
    ("environ", "light"),
    [
        ({}, False),
        ({"COLORFGBG": "0;15"}, True),
        ({"COLORFGBG": "15;default;0"}, False),
        ({"COLORFGBG": "0;15", "DNSLB_THEME": "dark"}, False),
        ({"DNSLB_THEME": "light"}, True),
    ],
)
def test_light_background_is_detected_from_environment(
    environ: dict[str, str], light: bool
) -> None:
    assert Terminal.detect(environ, columns=80, encoding="utf-8").light is light


def test_a_theme_is_changed_while_it_runs(daemon: Daemon) -> None:
    async def hand(driver: ConsoleDriver) -> None:
        driver.console.theme = "dnslb-light"
        await driver.settle()
        assert driver.console.styler.palette is LIGHT
        colour = driver.console.styler.style("bad").color
        assert colour is not None
        assert colour.name == LIGHT.vermilion

    drive(daemon.path, hand)
