"""The catalogue of alerts, and its reference page. Run this module to regenerate the page."""

from __future__ import annotations

import re
import tomllib
from pathlib import Path
from string import Template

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

Every alert has a kind, which `dnslbctl status` shows in brackets, and which JSON, metrics and
notifications use. Only critical alerts and warnings are [notified](../operations/alerting.md).
An alert that is a consequence of another one is listed as part of it (`part_of`), and is not
notified separately.

Start with `dnslbctl status`: each alert names what is affected, and has its own next step. An entry
below describes the effect of that alert alone. In its commands, `FILE` is dnslb's configuration,
`NAME` a load balancer, and `SERVER` an authoritative name server of the zone.
"""
RUNBOOK = tomllib.loads(Path(__file__).with_name("alert_runbook.toml").read_text())
SHARED_TEXTS = RUNBOOK.pop("shared")
# These are raised under a name that is put together from the kind of a held change or override.
COMPOSED_KIND_PREFIXES = ("held-", "endless-", "ending-")


def runbook_texts_by_heading(kind: Kind) -> dict[str, str]:
    texts_by_key = {
        key: Template(value).substitute(SHARED_TEXTS) for key, value in RUNBOOK[kind].items()
    }
    return {
        "Clients": texts_by_key["clients"],
        "Confirm": texts_by_key["confirm"],
        "Action": f"{kind.entry.action} {texts_by_key.get('then', '')}".strip(),
    }


def render_reference_page() -> str:
    sections = [PAGE_HEADER]
    for kind in sorted(Kind):
        catalog_entry = kind.entry
        title = catalog_entry.title[0].upper() + catalog_entry.title[1:]
        lines = [f"**{title}** ({' or '.join(catalog_entry.severities)}). {catalog_entry.meaning}"]
        if catalog_entry.causes:
            cause_links = ", ".join(
                f"[`{cause.id}`](#{cause.id})" for cause in catalog_entry.causes
            )
            lines.append(f"Can be a consequence of {cause_links}.")
        lines += [
            "",
            *(
                f"- **{heading}:** {text}"
                for heading, text in runbook_texts_by_heading(kind).items()
            ),
        ]
        sections.append(f"### {kind}\n\n" + "\n".join(lines) + "\n")
    return "\n".join(sections)


def test_reference_page_is_up_to_date():
    assert PAGE_PATH.read_text() == render_reference_page()


def test_every_kind_has_client_impact_confirmation_and_action():
    assert RUNBOOK.keys() == set(Kind)
    assert {key for text in RUNBOOK.values() for key in text} == {"clients", "confirm", "then"}
    assert [kind for kind in Kind if not all(runbook_texts_by_heading(kind).values())] == []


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
