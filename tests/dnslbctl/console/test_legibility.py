"""The console shows which button has the focus, and where it has cut text."""

from __future__ import annotations

from textual.widgets import Button

from dnslb.api.alert_groups import grouped
from dnslbctl.console.forms.approvals import republish_form
from tests.dnslbctl.console.driver import Hands, drive
from tests.dnslbctl.daemon import Daemon


def test_only_the_focused_button_is_highlighted(daemon: Daemon) -> None:
    async def hand(hands: Hands) -> None:
        await hands.press("x")
        cancel, submit = hands.form.query(Button)
        plain = cancel.rich_style.bgcolor
        for focused in (None, cancel, submit):
            if focused is not None:
                hands.form.set_focus(focused)
                await hands.settle()
            filled = [one for one in (cancel, submit) if one.rich_style.bgcolor != plain]
            assert filled == ([focused] if focused else [])
            assert not any(one.rich_style.reverse for one in (cancel, submit))

    drive(daemon.path, hand)


def test_review_of_grouped_failback_alerts_covers_all_their_names() -> None:
    names = [f"n{number}.example.org" for number in range(4)]
    alike = {"kind": "held-return", "severity": "warning", "since": "", "sentence": "", "next": ""}
    (row,) = grouped({**alike, "subject": name, "about": {"held": [name]}} for name in names)
    commands = republish_form(row).preview_commands({"act": "approve"})
    assert commands == [{"kind": "approve", "subjects": [name]} for name in names]


def test_text_that_a_small_terminal_cuts_is_marked(daemon: Daemon) -> None:
    async def hand(hands: Hands) -> None:
        await hands.press("4")
        await hands.until_shown("4 Changes", "held")
        assert hands.rows()[1].rstrip().endswith("…")
        row = next(row for row in hands.rows() if row.startswith("│>"))
        assert row.rstrip("│┃ ").endswith("…")
        assert hands.rows()[-3].rstrip("│ ").endswith(" …")

    drive(daemon.path, hand, size=(50, 16))
