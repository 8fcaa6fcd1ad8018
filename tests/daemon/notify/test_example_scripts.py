"""The shipped notification scripts keep foreign text as text, and stay within their limits."""

import email
import email.policy
import io
import json
import sys
import threading
from collections.abc import Callable
from typing import Any
from unittest.mock import patch

import pytest

from tests.repository import ROOT

UNTRUSTED_TEXT = "[approve](http://example.net/) *now* <!channel> {{DATE(2026-01-01T00:00:00Z)}}"
HUGE_TEXT = "critical: first\n" + f"  {'ü😀<' * 5000}\n" * 80
MESSAGE = {
    "id": "5f0c",
    "message_id": "5f0c-1",
    "state": "firing",
    "severity": "critical",
    "summary": "www is down",
    "text": "critical: www is down",
    "instance_id": "fra-1",
    "since": "2026-01-01T00:00:00+00:00",
    "at": "2026-01-01T00:00:10+00:00",
}


def run_script(script_name: str, **fields: object) -> None:
    source = (ROOT / "docs/deploy/notify" / script_name).read_text()
    with patch.object(sys, "stdin", io.StringIO(json.dumps(MESSAGE | fields))):
        exec(source, {})


def capture_posted_bodies(
    script_name: str, before_response: Callable[[], object] = tuple, **fields: object
) -> list[bytes]:
    """Return the script's request bodies; each is answered after ``before_response`` returns."""
    with patch("urllib.request.urlopen", side_effect=lambda *_, **__: before_response()) as urlopen:
        try:
            run_script(script_name, **fields)
        except SystemExit as exit_error:
            if exit_error.code:
                raise
    return [call.args[0].data for call in urlopen.call_args_list]


def text_runs(body: bytes) -> list[dict[str, Any]]:
    blocks = json.loads(body)["attachments"][0]["content"]["body"]
    assert {block["type"] for block in blocks} == {"RichTextBlock"}
    return [text_run for block in blocks for text_run in block["inlines"]]


def test_teams_gets_foreign_text_without_markdown_or_functions() -> None:
    (body,) = capture_posted_bodies("teams", text=UNTRUSTED_TEXT)
    (text_run,) = text_runs(body)
    assert "{{" not in text_run["text"]
    assert text_run["text"].replace("\u200b", "") == UNTRUSTED_TEXT
    assert text_run.keys() == {"type", "text"}


def test_teams_links_only_to_the_manual() -> None:
    base_url = "https://wiki.example.org"
    text = f"see {base_url}/alerts.md#all-down. Not {base_url}.example.net/ or http://example.net/"
    (body,) = capture_posted_bodies(
        "teams", text=text, manual=f"{base_url}/reference/alerts.md#outage"
    )
    runs = text_runs(body)
    assert "".join(run["text"] for run in runs) == text
    links = [run["selectAction"]["url"] for run in runs if "selectAction" in run]
    assert links == [f"{base_url}/alerts.md#all-down"]


@pytest.mark.parametrize(
    "text", [HUGE_TEXT, "critical: first" + "\nshort" * 2000], ids=["wide", "long"]
)
def test_teams_card_is_shortened_to_28_kb(text: str) -> None:
    (body,) = capture_posted_bodies("teams", text=text)
    assert len(body.decode().encode("utf-16")) <= 28_000
    first_run, *_, last_run = text_runs(body)
    assert (first_run["text"], last_run["text"]) == (
        "critical: first",
        "(shortened; see dnslbctl status)",
    )


@pytest.mark.slow
def test_pagerduty_event_is_shortened_to_512_kb() -> None:
    (body,) = capture_posted_bodies("pagerduty", text=HUGE_TEXT, summary=HUGE_TEXT)
    assert len(body) <= 512_000
    assert 1000 < len(json.loads(body)["payload"]["summary"].encode()) <= 1024


def test_pagerduty_resolutions_do_not_wait_for_each_other() -> None:
    """In sequence, two slow requests would exceed the time limit of the command."""
    assert (
        len(
            capture_posted_bodies(
                "pagerduty", threading.Barrier(2, timeout=60).wait, state="resolved"
            )
        )
        == 2
    )


def alert_identities(script: str, **fields: object) -> set[str]:
    """Return what the receiver deduplicates each alert by."""
    bodies = [json.loads(body) for body in capture_posted_bodies(script, **fields)]
    if script == "pagerduty":
        return {body["dedup_key"] for body in bodies}
    return {json.dumps(alert["labels"]) for body in bodies for alert in body}


@pytest.mark.parametrize("script", ["pagerduty", "prometheus-alerts"])
def test_incident_that_gets_worse_pages_again_and_resolves_completely(script: str) -> None:
    first = alert_identities(script, worsened=False)
    second = alert_identities(script, worsened=True)
    assert len(second - first) == 1
    assert first | second <= alert_identities(script, state="resolved", worsened=True)


def test_pagerduty_failure_fails_the_command() -> None:
    with patch("urllib.request.urlopen", side_effect=TimeoutError), pytest.raises(TimeoutError):
        run_script("pagerduty", state="resolved")


@pytest.mark.parametrize(
    ("script", "request_count"),
    [("pagerduty", 0), ("prometheus-alerts", 0), ("teams", 1)],
)
def test_failover_event_reaches_a_chat_but_no_pager(script: str, request_count: int) -> None:
    assert len(capture_posted_bodies(script, state="event", severity="info")) == request_count


@pytest.mark.parametrize(
    "summary", ["a\nBcc: x@example.net", "=?utf-8?q?a=0ABcc:_x@example.net?=", "ü" * 5000]
)
def test_mail_keeps_foreign_text_inside_its_subject_and_body(summary: str) -> None:
    with patch("smtplib.SMTP") as smtp:
        run_script("mail", summary=summary, text=summary)
    sent_bytes = smtp().__enter__().send_message.call_args.args[0].as_bytes()
    mail = email.message_from_bytes(sent_bytes, policy=email.policy.default)
    assert "Bcc" not in mail
    assert "".join(mail["Subject"].split())[:50] == "".join(f"firing:{summary}".split())[:50]
    assert mail.get_content() == f"{summary}\n"
    assert max(map(len, sent_bytes.splitlines())) <= 998  # RFC 5322, section 2.1.1
