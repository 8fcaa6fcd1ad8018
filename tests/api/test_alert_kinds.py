"""The catalogue of alerts, and its reference page. Run this module to regenerate the page."""

from __future__ import annotations

import re
import tomllib
from pathlib import Path
from string import Template

import pytest

from dnslb.api.alert_kinds import Kind, entry_of
from dnslb.api.alert_titles import alert_title
from dnslb.cli.framework.help_lookup import find_page
from dnslb.config.syntax.arguments import format_flag
from dnslbctl import cli
from dnslbctl.usage.raft_usage import parse_raft_command
from tests.deploy.manual import page_anchors
from tests.repository import ROOT

PAGE_PATH = ROOT / "docs/reference/alerts.md"
PAGE_HEADER = """# Alerts

<!-- Generated from dnslb/api/alert_kinds.py and tests/api/alert_runbook.toml
by `python -m tests.api.test_alert_kinds`. -->

`dnslbctl status --check` lists the alerts that need attention. Each has a title, names what is
affected, and gives its next step:

```console
$ dnslbctl status --check
✗ CRITICAL  outage, alert raised 23s ago
    192.0.2.1 and 192.0.2.2 are failing, so www.example.org is down: both endpoints failed; their \
addresses stay in DNS as a last resort. Last check of 192.0.2.1: connection refused
    → next: dnslbctl why www.example.org
```

This alert's title is "[outage](#outage)". Search this reference for your alert's title, such as
"unstable leadership", or for its kind, such as `raft-slow`.

dnslb [notifies you](../operations/alerting.md) of critical alerts and warnings, but not of
[info alerts](#info-alerts). If one alert causes others, you get one notification for all of them.
Fix the cause first. For a name that a team has declared but that has never been in service, alerts
are warnings at most.

In the commands below, `FILE` is dnslb's configuration, `NAME` is a load balancer, and `SERVER` is
an authoritative name server of the zone.
"""
NOTICES_HEADER = """## Info alerts

These appear in `dnslbctl status`, and send no notification.

| title | kind | meaning | what to do |
|---|---|---|---|"""
MEMBER_LINE = "- **About:** [one member](../operations/alerting.md#in-a-cluster)\n"
RUNBOOKS_BY_SECTION = tomllib.loads(Path(__file__).with_name("alert_runbook.toml").read_text())
SHARED_SENTENCES = RUNBOOKS_BY_SECTION.pop("shared")
NOTICES = sorted(kind for kind in Kind if kind.entry.severities == ("info",))
CRITICAL_KINDS = [kind for kind in Kind if "critical" in kind.entry.severities]
# These are raised under a name that is put together from the kind of a held change or override.
COMPOSED_KIND_PREFIXES = ("held-", "endless-", "ending-")


def render_title(kind: Kind) -> str:
    """Return every title of the kind, since a few have one for each severity."""
    titles = dict.fromkeys(alert_title(kind, severity) for severity in kind.entry.severities)
    text = " / ".join(titles)
    return text[0].upper() + text[1:]


def render_critical_index() -> str:
    lines = ["## Critical alerts by title", ""]
    links = [f"- [{alert_title(kind, 'critical')}](#{kind}) (`{kind}`)" for kind in CRITICAL_KINDS]
    return "\n".join([*lines, *sorted(links, key=str.lower), ""])


def render_runbook(kind: Kind, runbook: dict[str, str]) -> str:
    """Return the kind's section, with the anchor that notifications and alerting rules link to."""
    entry = kind.entry
    text = {key: Template(value).substitute(SHARED_SENTENCES) for key, value in runbook.items()}
    action = " ".join(filter(None, (entry.action, text.get("then"))))
    effect_line = f"- **Effect on clients:** {text['impact']}\n" if "impact" in text else ""
    return (
        f'### <a id="{kind}"></a>{render_title(kind)}: `{kind}`\n\n'
        f"{entry.meaning}\n\n"
        f"- **Severity:** {', '.join(entry.severities)}\n"
        f"{MEMBER_LINE if entry.owner == 'member' else ''}"
        f"{effect_line}"
        f"- **Confirm:** {text['confirm']}\n"
        f"- **What to do:** {action}\n"
    )


def render_notice(kind: Kind) -> str:
    title_cell = f'<a id="{kind}"></a>{render_title(kind)}'
    return f"| {title_cell} | `{kind}` | {kind.entry.meaning} | {kind.entry.action} |"


def render_reference_page() -> str:
    parts = [PAGE_HEADER, render_critical_index()]
    for section, runbooks in RUNBOOKS_BY_SECTION.items():
        parts.append(f"## {section}\n")
        parts += [render_runbook(Kind(name), runbook) for name, runbook in runbooks.items()]
    return "\n".join([*parts, NOTICES_HEADER, *map(render_notice, NOTICES), ""])


def test_reference_page_is_up_to_date():
    assert PAGE_PATH.read_text() == render_reference_page()


def test_every_kind_has_exactly_one_anchor():
    assert sorted(re.findall(r'<a id="(.+?)">', PAGE_PATH.read_text())) == sorted(Kind)


def test_no_section_heading_takes_the_anchor_of_a_kind():
    assert page_anchors("\n".join(f"## {name}" for name in RUNBOOKS_BY_SECTION)).isdisjoint(Kind)


def test_every_title_in_a_notification_is_on_the_page():
    page = PAGE_PATH.read_text().lower()
    titles = {alert_title(kind, severity) for kind in Kind for severity in kind.entry.severities}
    assert [title for title in titles if title.lower() not in page] == []


def test_every_notified_kind_has_one_runbook():
    runbooks = [item for section in RUNBOOKS_BY_SECTION.values() for item in section.items()]
    assert sorted(name for name, _ in runbooks) == sorted(set(Kind) - set(NOTICES))
    assert {key for _, runbook in runbooks for key in runbook} == {"impact", "confirm", "then"}
    assert [kind for kind in Kind if not kind.entry.action] == []


def test_every_critical_kind_states_its_effect_on_clients():
    runbooks = dict(item for section in RUNBOOKS_BY_SECTION.values() for item in section.items())
    assert [kind for kind in CRITICAL_KINDS if "impact" not in runbooks[kind]] == []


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
