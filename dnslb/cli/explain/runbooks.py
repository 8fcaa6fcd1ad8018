"""Reads the runbooks in ``runbooks.toml``, for ``dnslb explain`` and the alert reference."""

import tomllib
from collections.abc import Iterator
from importlib.resources import files
from typing import Any

from dnslb.api.alert_kinds import Kind
from dnslb.api.alert_titles import alert_title
from dnslb.cli.explain.topic import Topic

type Table = dict[str, Any]
TEXT_KEYS = frozenset({"impact", "confirm", "then"})


def load_runbooks() -> dict[str, dict[str, Table]]:
    """Return the runbooks of each section of the reference, by their kind or their shared title."""
    path = files("dnslb.cli.explain").joinpath("runbooks.toml")
    return tomllib.loads(path.read_text(encoding="utf-8"))


def tables_by_kind(name: str, runbook: Table) -> dict[Kind, Table]:
    """Return the kinds that a runbook covers, each with the text that applies only to it."""
    if name in Kind:
        return {Kind(name): runbook}
    return {Kind(key): table for key, table in runbook.items() if key not in TEXT_KEYS}


def titles_of(kind: Kind) -> list[str]:
    """Return every title of the kind, since a few have one for each severity."""
    return list(dict.fromkeys(alert_title(kind, severity) for severity in kind.entry.severities))


def describe_tags(kind: Kind) -> str:
    """Return the severities of a kind, and whether its alerts are about one member."""
    severities = ", ".join(kind.entry.severities)
    return f"{severities}; per member" if kind.entry.owner == "member" else severities


def join_sentences(*sentences: str | None) -> str:
    return " ".join(filter(None, sentences))


def alert_topics() -> Iterator[Topic]:
    """Yield a topic for each kind of alert. Those that are only informational have no runbook."""
    texts_by_kind: dict[Kind, dict[str, str]] = {}
    for runbooks in load_runbooks().values():
        for name, runbook in runbooks.items():
            shared = {} if name in Kind else runbook
            for kind, own in tables_by_kind(name, runbook).items():
                texts_by_kind[kind] = {
                    key: join_sentences(own.get(key), shared.get(key)) for key in TEXT_KEYS
                }
    for kind in Kind:
        texts = texts_by_kind.get(kind, {})
        titles = titles_of(kind)
        yield Topic(
            names=(kind.value, *map(str.lower, titles)),
            summary=f"alert: {titles[0]}",
            heading=f"Alert {kind}: {' / '.join(titles)} ({describe_tags(kind)})",
            meaning=kind.entry.meaning,
            details={
                "Impact": texts.get("impact", ""),
                "Diagnosis": texts.get("confirm", ""),
                "Mitigation": join_sentences(kind.entry.action, texts.get("then")),
            },
            location=f"reference/alerts.md#{kind}",
        )
