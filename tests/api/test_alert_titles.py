"""Every alert kind has a title, and subjects are shown only where they add something."""

from __future__ import annotations

import ast
import importlib
from collections.abc import Iterator

import pytest

from dnslb.api.alert_titles import TITLES, alert_label, display_subject, outage_subject
from tests.tidy import ROOT

COMPUTED_KINDS = {
    *("held-withdrawal", "held-first-contact", "held-wildcard", "held-drift", "held-configuration"),
    *(f"{a}-{b}" for a in ("ending", "endless") for b in ("drain", "force-up", "force-down")),
    *("check-cached", "check-static", "check-proxy", "response-stale", "response-static"),
    *("connect-only", "login-refused", "loopback-published", "circular-check", "long-ttl"),
    *("delegated-elsewhere", "signatures-ended", "service-error", "role-unchecked"),
}
"""The kinds that reach their alert through a variable, where `kinds_in_source` cannot see them."""


def kinds_in_source() -> Iterator[str]:
    """Yield each alert kind that the daemon gives as a literal or as a module's constant."""
    for path in (ROOT / "dnslb").rglob("*.py"):
        if "alert" not in (text := path.read_text()).lower():
            continue
        module = ".".join(path.relative_to(ROOT).with_suffix("").parts)
        for node in ast.walk(ast.parse(text)):
            for kind in kind_expressions(node):
                if isinstance(kind, ast.Constant):
                    yield str(kind.value)
                elif isinstance(kind, ast.Name) and kind.id.isupper():
                    yield getattr(importlib.import_module(module), kind.id)


def kind_expressions(node: ast.AST) -> list[ast.expr]:
    match node:
        case ast.Call(func=called, args=arguments):
            if ast.unparse(called).endswith(("alerts.put", "StatusAlert", "StatusAlert.new")):
                groups = (one.value if isinstance(one, ast.Starred) else one for one in arguments)
                flat = [x for one in groups for x in getattr(one, "elts", [one])]
                return flat[1:2]
        case ast.Subscript(value=ast.Name("rows"), slice=ast.Tuple([kind, _]), ctx=ast.Store()):
            return [kind]
    return []


def test_every_kind_has_a_title() -> None:
    kinds = {*kinds_in_source(), *COMPUTED_KINDS}
    assert kinds - TITLES.keys() == set()
    assert TITLES.keys() - kinds == set()


@pytest.mark.parametrize(
    ("kind", "subject", "label"),
    [
        ("raft-silent", "c", "member unreachable (c)"),
        ("raft-no-leader", "a", "no leader"),
        ("paused", "everything", "DNS updates paused"),
        ("notify-failed", "notify-failed", "notification failed"),
        ("held-wildcard", "d6f673a4", "wildcard conflict (change d6f673a4)"),
        ("held-return", "site:fra", "failback needs approval (site:fra)"),
        ("held-withdrawal", "more", "withdrawal held (further alerts)"),
        ("reload-failed", "file-reload-command (lan)", "zone reload failed (provider lan)"),
        ("not-loaded", "example.org (lan)", "zone file not loaded (example.org at lan)"),
        ("not-ready", "example.org (more)", "cannot fail over (other names in example.org)"),
        ("kind-of-a-newer-release", "x", "kind-of-a-newer-release (x)"),
    ],
)
def test_label_has_the_title_and_a_useful_subject(kind: str, subject: str, label: str) -> None:
    assert alert_label(kind, "warning", display_subject(kind, subject)) == label


@pytest.mark.parametrize(
    ("severity", "names", "label"),
    [
        ("critical", ["www", "api"], "outage (www and api)"),
        ("critical", ["www", "api", "shop"], "outage (www and other names)"),
        ("warning", ["www"], "endpoint failure (192.0.2.1 in www)"),
        ("info", [], "endpoint failure (192.0.2.1)"),
    ],
)
def test_only_a_critical_failure_is_an_outage(severity: str, names: list[str], label: str) -> None:
    shown = outage_subject("192.0.2.1 of www (2)", severity, names)
    assert alert_label("outage", severity, shown) == label
