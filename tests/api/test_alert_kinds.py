"""The catalogue of alerts, and its reference page. Run this module to regenerate the page."""

from __future__ import annotations

import re

from dnslb.api.alert_kinds import Kind, entry_of
from tests.tidy import ROOT

PAGE = ROOT / "docs/reference/alerts.md"
HEAD = """# Alerts

<!-- Generated from dnslb/api/alert_kinds.py by `python -m tests.api.test_alert_kinds`. -->

Every alert has a kind, which `dnslbctl status` shows in brackets, and which JSON, metrics and
notifications use. Only critical alerts and warnings are [notified](../operations/alerting.md).
An alert that is a consequence of another one is listed as part of it (`part_of`), and is not
notified separately.
"""
# These are raised under a name that is put together from the kind of a held change or override.
COMPOSED = ("held-", "endless-", "ending-")


def reference_page() -> str:
    sections = [HEAD]
    for kind in sorted(Kind):
        entry = kind.entry
        title = entry.title[0].upper() + entry.title[1:]
        lines = [f"**{title}** ({' or '.join(entry.severities)}). {entry.meaning}", entry.action]
        if entry.causes:
            causes = ", ".join(f"[`{one.id}`](#{one.id})" for one in entry.causes)
            lines.append(f"Can be a consequence of {causes}.")
        sections.append(f"### {kind}\n\n" + "\n".join(lines) + "\n")
    return "\n".join(sections)


def test_reference_page_is_up_to_date():
    assert PAGE.read_text() == reference_page()


def test_member_names_follow_the_identifiers():
    assert [kind for kind in Kind if kind.name != kind.upper().replace("-", "_")] == []
    assert len(Kind.__members__) == len(Kind)


def test_every_kind_is_used_by_the_daemon():
    paths = (path for path in (ROOT / "dnslb").rglob("*.py") if path.parent.name != "api")
    source = "".join(path.read_text() for path in paths)
    used = set(re.findall(r"\bKind\.([A-Z_]+)", source))
    unused = [k for k in Kind if k.name not in used and f'"{k}"' not in source]
    assert [kind for kind in unused if not kind.startswith(COMPOSED)] == []


def test_kind_of_another_release_gets_a_neutral_entry():
    entry = entry_of("from-the-future")
    assert (entry.title, entry.causes, entry.steps) == ("from-the-future", (), "diagnose")


if __name__ == "__main__":
    PAGE.write_text(reference_page())
