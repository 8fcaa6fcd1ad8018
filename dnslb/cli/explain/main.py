"""``dnslb explain``: prints the runbook of an alert, or the meaning of a setting."""

import re
from collections.abc import Sequence

from dnslb.api.text import join_limited
from dnslb.cli.explain.runbooks import alert_topics
from dnslb.cli.explain.settings import setting_topics
from dnslb.cli.explain.topic import Topic, render_topic
from dnslb.cli.framework import help_lookup
from dnslb.cli.framework.help_pages import EXPLAIN_PAGE
from dnslb.config.syntax.key_spelling import key_typo_hint
from dnslb.errors import DnslbError
from dnslb.model.typo_hints import typo_hint

_NAME_LENGTH_MAX = 80
_QUOTED_NAME_RE = re.compile(r'\."[^"]*"')
"""The DNS name in a key's path, as in ``lb."www.example.org".ttl``."""


def run(argv: Sequence[str]) -> int:
    """Print every topic with the name or title in ``argv``. Raises `DnslbError` if none has it."""
    # Accept a name as it is displayed, such as [raft-slow], [notify] or --owner-id.
    name = _QUOTED_NAME_RE.sub("", " ".join(argv)).strip("[] ").lstrip("-").lower()
    if not name:
        raise DnslbError(
            "specify an alert's kind, such as all-down, or a setting, such as ttl\n"
            f"usage: {EXPLAIN_PAGE.usage}"
        )
    topics = all_topics()
    matches = [topic for topic in topics if _hyphenated(name) in map(_hyphenated, topic.names)]
    if not matches:
        raise DnslbError(_describe_unknown(name, topics))
    manual_dir = str(help_lookup.find_manual() or "docs")
    print("\n\n".join(render_topic(topic, manual_dir) for topic in matches))
    return 0


def all_topics() -> list[Topic]:
    return [*alert_topics(), *setting_topics()]


def _hyphenated(name: str) -> str:
    return name.replace("_", "-").replace(" ", "-")


def _describe_unknown(name: str, topics: Sequence[Topic]) -> str:
    """Return the error for an unknown name, with the best hint."""
    # A URL may contain a password.
    text = "unknown alert or setting" + ("" if "@" in name else f" {name[:_NAME_LENGTH_MAX]!r}")
    known_names = list(dict.fromkeys(topic.names[0] for topic in topics))
    hints = []
    if name in help_lookup.PAGES or help_lookup.subpages_of(name):
        hints.append(f"for the command, run dnslb {name} --help")
    if longer_names := [known for known in known_names if name in known.split("-")]:
        hints.append(f"similar names: {join_limited(longer_names)}")
    if hints:
        return "; ".join([text, *hints])
    hint = key_typo_hint(name, known_names) or typo_hint(name, known_names)
    return text + (
        hint
        or "; docs/reference/alerts.md lists the alerts, and docs/reference/configuration.md the "
        "settings"
    )
