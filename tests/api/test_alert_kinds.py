"""The catalogue of alerts, and its reference page. Run this module to regenerate the page."""

from __future__ import annotations

import re
import tomllib
from pathlib import Path
from typing import Any

import pytest

from dnslb.api.alert_kinds import Kind, entry_of
from dnslb.cli.framework.help_lookup import find_page
from dnslb.config.syntax.arguments import format_flag
from dnslbctl import cli
from dnslbctl.usage.raft_usage import parse_raft_command
from tests.tidy import ROOT

PAGE_PATH = ROOT / "docs/reference/alerts.md"
PAGE_HEADER = """# Alerts

<!-- Generated from dnslb/api/alert_kinds.py and tests/api/alert_runbook.toml
by `python -m tests.api.test_alert_kinds`. -->

`dnslbctl status` shows each alert with its kind in brackets, and with its own next step. Only
critical alerts and warnings are [notified](../operations/alerting.md). One that is a consequence of
another is listed as part of it (`part_of`). Below, `FILE` is dnslb's configuration, `NAME` a load
balancer, and `SERVER` an authoritative name server.
"""
FAMILY_BY_TITLE = tomllib.loads(Path(__file__).with_name("alert_runbook.toml").read_text())
NOTICES = sorted(kind for kind in Kind if kind.entry.severities == ("info",))
# These are raised under a name that is put together from the kind of a held change or override.
COMPOSED_KIND_PREFIXES = ("held-", "endless-", "ending-")


def render_kind(kind: Kind, family_action: str = "", note: str = "") -> str:
    """Return the kind's line, with the anchor that notifications and alerting rules link to."""
    entry = kind.entry
    severities = "" if kind in NOTICES else f" ({', '.join(entry.severities)})"
    action = "" if entry.action in family_action else entry.action
    text = " ".join(filter(None, (entry.meaning, action, note)))
    return f'- <a id="{kind}"></a>`{kind}`{severities}: {text}'


def render_family(title: str, family: dict[str, Any]) -> str:
    action = family.get("action", "")
    lines = [f"## {title}", "", f"**Clients:** {family['clients']}"]
    lines.append(f"**Confirm:** {family['confirm']}")
    if action:
        lines.append(f"**Action:** {action}")
    lines.append("")
    lines += [render_kind(Kind(name), action, note) for name, note in family["kinds"].items()]
    return "\n".join(lines) + "\n"


def render_reference_page() -> str:
    families = [render_family(title, family) for title, family in FAMILY_BY_TITLE.items()]
    notices = ["## Notices", "", "These are only informational.", "", *map(render_kind, NOTICES)]
    return "\n".join([PAGE_HEADER, *families, *notices, ""])


def test_reference_page_is_up_to_date():
    assert PAGE_PATH.read_text() == render_reference_page()


def test_every_kind_has_exactly_one_anchor():
    assert sorted(re.findall(r'<a id="(.+?)">', PAGE_PATH.read_text())) == sorted(Kind)


def test_every_notified_kind_has_client_impact_confirmation_and_action():
    families = FAMILY_BY_TITLE.values()
    kinds = [name for family in families for name in family["kinds"]]
    assert sorted(kinds) == sorted(set(Kind) - set(NOTICES))
    assert {key for family in families for key in family} == {
        "clients",
        "confirm",
        "action",
        "kinds",
    }
    assert all(family["clients"] and family["confirm"] for family in families)
    assert [kind for kind in Kind if not kind.entry.action] == []


def documented_commands(program: str) -> list[str]:
    commands = sorted(set(re.findall(rf"`{program} ([^`]+)`", PAGE_PATH.read_text())))
    assert commands
    return commands


@pytest.mark.parametrize("command", documented_commands("dnslbctl"))
def test_dnslbctl_accepts_the_commands_on_the_page(command: str):
    argv = command.split()
    cli.check_options(cli.parse_args(argv))
    if argv[0] == "raft":
        parse_raft_command(argv[1:], "dnslbctl raft")


@pytest.mark.parametrize("command", documented_commands("dnslb"))
def test_dnslb_has_the_commands_and_flags_on_the_page(command: str):
    page, arguments = find_page(command.split())
    assert page is not None
    assert command.startswith(page.name)
    # Words in capitals are placeholders.
    assert {arg for arg in arguments if not arg.isupper()} <= set(map(format_flag, page.flags))


def test_member_names_follow_the_identifiers():
    assert [kind for kind in Kind if kind.name != kind.upper().replace("-", "_")] == []
    assert len(Kind.__members__) == len(Kind)


@pytest.mark.slow
def test_every_kind_is_used_by_the_daemon():
    paths = (path for path in (ROOT / "dnslb").rglob("*.py") if path.parent.name != "api")
    source = "".join(path.read_text() for path in paths)
    used_names = set(re.findall(r"\bKind\.([A-Z_]+)", source))
    unused_kinds = [k for k in Kind if k.name not in used_names and f'"{k}"' not in source]
    assert [kind for kind in unused_kinds if not kind.startswith(COMPOSED_KIND_PREFIXES)] == []


def test_kind_of_another_release_gets_a_neutral_entry():
    catalog_entry = entry_of("from-the-future")
    assert (catalog_entry.title, catalog_entry.causes, catalog_entry.steps) == (
        "from-the-future",
        (),
        "diagnose",
    )


if __name__ == "__main__":
    PAGE_PATH.write_text(render_reference_page())
