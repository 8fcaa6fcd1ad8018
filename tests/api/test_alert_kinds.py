"""The catalogue of alerts, and its reference page. Run this module to regenerate the page."""

import re

import pytest

from dnslb.api.alert_kinds import Kind, entry_of
from dnslb.api.alert_titles import alert_title
from dnslb.cli.explain.runbooks import (
    TEXT_KEYS,
    Table,
    describe_tags,
    join_sentences,
    load_runbooks,
    tables_by_kind,
    titles_of,
)
from dnslb.cli.framework.help_lookup import find_page
from dnslb.config.syntax.arguments import format_flag
from dnslbctl import cli
from dnslbctl.usage.raft_usage import parse_raft_command
from tests.deploy.manual import page_anchors
from tests.repository import ROOT

PAGE_PATH = ROOT / "docs/reference/alerts.md"
PAGE_HEADER = """# Alerts

<!-- Generated from dnslb/api/alert_kinds.py and dnslb/cli/explain/runbooks.toml
by `python -m tests.api.test_alert_kinds`. -->

`dnslb explain KIND` prints one entry of this page. A notification names the alert's kind, and
[`dnslbctl status`](../operations/troubleshooting.md#dns-is-wrong-now) shows it in brackets, as in
`[raft-slow]`. If there are no brackets, use the title, which some kinds share.

Each kind is followed by the severities that it can have. "Per member" marks an alert that is about
[one member of a cluster](../operations/alerting.md#in-a-cluster).

dnslb [notifies you](../operations/alerting.md) of critical alerts and warnings, but not of
[info alerts](#info-alerts). For a name that a team has declared but that has never been in service,
alerts are warnings at most.

These steps apply to every alert:

- If one alert causes others, you get one notification for all of them. Fix the cause first.
- `dnslbctl why NAME` shows a name's checks and votes, and its published and desired records.
  `dig +norecurse NAME @SERVER` shows what clients get.
- If dnslb cannot fail over and clients cannot wait,
  [fix DNS manually](../operations/troubleshooting.md#fix-dns-manually).

In the commands, `FILE` is dnslb's configuration, `NAME` is a load balancer, and `SERVER` is an
authoritative name server of the zone.
"""
NOTICES_HEADER = """## Info alerts

These appear in `dnslbctl status`, and send no notification.
"""
RUNBOOKS_BY_SECTION = load_runbooks()
RUNBOOKS = [item for section in RUNBOOKS_BY_SECTION.values() for item in section.items()]
NOTICES = sorted(kind for kind in Kind if kind.entry.severities == ("info",))
CRITICAL_KINDS = [kind for kind in Kind if "critical" in kind.entry.severities]
# These are raised under a name that is put together from the kind of a held change or override.
COMPOSED_KIND_PREFIXES = ("held-", "endless-", "ending-")


def render_title(kind: Kind) -> str:
    text = " / ".join(titles_of(kind))
    return text[0].upper() + text[1:]


def render_anchor(kind: Kind) -> str:
    """Return the anchor that notifications and alerting rules link to."""
    return f'<a id="{kind}"></a>'


def render_steps(runbook: Table, action: str) -> list[str]:
    """Return the labelled paragraphs that end a runbook."""
    texts = {
        "Impact": runbook.get("impact"),
        "Diagnosis": runbook.get("confirm"),
        "Mitigation": join_sentences(action, runbook.get("then")),
    }
    return [f"**{label}:** {text}\n" for label, text in texts.items() if text]


def render_own_runbook(kind: Kind, runbook: Table) -> str:
    heading = f"### {render_anchor(kind)}{render_title(kind)}: `{kind}` ({describe_tags(kind)})\n"
    steps = render_steps(runbook, kind.entry.action)
    return "\n".join([heading, f"{kind.entry.meaning}\n", *steps])


def render_shared_runbook(title: str, runbook: Table) -> str:
    """Return a list of the kinds, and then the steps that they have in common.

    All anchors are in the heading, so that a link never skips the start of the runbook.
    """
    tables = tables_by_kind(title, runbook)
    actions = {kind.entry.action for kind in tables}
    common_action = actions.pop() if len(actions) == 1 else ""
    items = ""
    for kind, table in tables.items():
        own_action = "" if common_action else kind.entry.action
        text = join_sentences(
            kind.entry.meaning,
            table.get("impact"),
            table.get("confirm"),
            own_action,
            table.get("then"),
        )
        items += f"- **{render_title(kind)}:** `{kind}` ({describe_tags(kind)}). {text}\n"
    heading = f"### {''.join(map(render_anchor, tables))}{title}\n"
    return "\n".join([heading, items, *render_steps(runbook, common_action)])


def render_notices() -> list[str]:
    """Return one list item for each text, with all the kinds that share it."""
    labels_by_text: dict[str, list[str]] = {}
    for kind in NOTICES:
        labels = labels_by_text.setdefault(f"{kind.entry.meaning} {kind.entry.action}", [])
        labels.append(f"{render_anchor(kind)}**{render_title(kind)}:** `{kind}`.")
    return [f"- {' '.join(labels)} {text}" for text, labels in labels_by_text.items()]


def render_reference_page() -> str:
    parts = [PAGE_HEADER]
    for section, runbooks in RUNBOOKS_BY_SECTION.items():
        parts.append(f"## {section}\n")
        for name, runbook in runbooks.items():
            if name in set(Kind):
                parts.append(render_own_runbook(Kind(name), runbook))
            else:
                parts.append(render_shared_runbook(name, runbook))
    return "\n".join([*parts, NOTICES_HEADER, *render_notices(), ""])


def test_reference_page_is_up_to_date():
    assert PAGE_PATH.read_text() == render_reference_page()


def test_every_kind_has_exactly_one_anchor():
    assert sorted(re.findall(r'<a id="(.+?)">', PAGE_PATH.read_text())) == sorted(Kind)


def test_no_section_heading_takes_the_anchor_of_a_kind():
    titles = [*RUNBOOKS_BY_SECTION, *(name for name, _ in RUNBOOKS if name not in set(Kind))]
    assert page_anchors("\n".join(f"## {title}" for title in titles)).isdisjoint(Kind)


def test_every_title_in_a_notification_is_on_the_page():
    page = PAGE_PATH.read_text().lower()
    titles = {alert_title(kind, severity) for kind in Kind for severity in kind.entry.severities}
    assert [title for title in titles if title.lower() not in page] == []


def test_every_notified_kind_has_one_runbook():
    tables = [item for runbook in RUNBOOKS for item in tables_by_kind(*runbook).items()]
    assert sorted(kind for kind, _ in tables) == sorted(set(Kind) - set(NOTICES))
    assert {key for _, table in tables for key in table} == TEXT_KEYS
    assert [kind for kind in Kind if not kind.entry.action] == []


def test_every_critical_kind_states_its_effect_on_clients():
    kinds_with_impact = {
        kind
        for name, runbook in RUNBOOKS
        for kind, table in tables_by_kind(name, runbook).items()
        if "impact" in runbook or "impact" in table
    }
    assert [kind for kind in CRITICAL_KINDS if kind not in kinds_with_impact] == []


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
