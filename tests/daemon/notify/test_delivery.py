"""Notifications are delivered as the manual describes, and its examples work as written."""

import json
import re
import socketserver
import ssl
import sys
import threading
from base64 import b64encode
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from datetime import datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from dnslb.config.syntax.value_parsing import Secret
from dnslb.config.tables.notify import NotifyConfig
from dnslb.daemon.notify import delivery
from dnslb.daemon.notify.delivery import Sender, WebhookClient, build_payload, signature_headers
from dnslb.incidents.notification import Notification
from dnslb.model.checks.http_options import SourcedValue
from dnslb.model.state.notified_incidents import Incident
from dnslb.model.views.status import StatusAlert
from tests.doubles.pki import Authority
from tests.doubles.threaded_server import serve_in_thread
from tests.repository import ROOT

ALERT = StatusAlert("critical", "all-down", "www", 1000.0, "www is down: a & b", "dnslbctl why www")
INCIDENT = Incident(
    "5f0c", "critical", 1000.0, "www is down: a & b", (), "outage (www)", "outage", others=2
)
FIRING_NOTIFICATION = Notification(INCIDENT, "firing", (ALERT,))
RESOLVED_NOTIFICATION = Notification(INCIDENT, "resolved")
SIGNING_KEY = "MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"
EXAMPLE_SCRIPTS = {
    name: (ROOT / "docs/deploy/notify" / script).read_text()
    for name, script in (
        ("PagerDuty", "pagerduty"),
        ("Teams", "teams"),
        ("Alertmanager", "prometheus-alerts"),
        ("Mail", "mail"),
    )
}


async def deliver(
    config: NotifyConfig, notification: Notification, now_wall: float = 1010.0
) -> str | None:
    failure = await Sender(config, config.receivers[0], "fra-1").deliver(notification, now_wall)
    return None if failure is None else failure.reason


class FakeWebhookReceiver:
    """The requests that a server received. ``respond`` gives the status and text for each body."""

    def __init__(
        self, respond: Callable[[dict[str, object]], tuple[int, str]], retry_after: str = ""
    ) -> None:
        self.respond = respond
        self.retry_after = retry_after
        self.bodies: list[bytes] = []
        self.headers: list[dict[str, str]] = []


class QuietHttpServer(ThreadingHTTPServer):
    def handle_error(self, *args: object) -> None:
        """Clients that hang up are part of these tests."""


@contextmanager
def running_http_server(
    request_log: FakeWebhookReceiver, tls_context: ssl.SSLContext | None = None
) -> Iterator[str]:
    """The URL of a server on this machine."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["Content-Length"]))
            request_log.bodies.append(body)
            request_log.headers.append(
                {name.lower(): value for name, value in self.headers.items()}
            )
            status, text = request_log.respond(json.loads(body))
            self.send_response(status)
            self.send_header("Content-Length", str(len(text)))
            self.send_header("Retry-After", request_log.retry_after)
            self.end_headers()
            self.wfile.write(text.encode())

        def log_message(self, *args: object) -> None:
            pass

    server = QuietHttpServer(("127.0.0.1", 0), Handler)
    if tls_context is not None:
        server.socket = tls_context.wrap_socket(server.socket, server_side=True)
    with serve_in_thread(server) as port:
        yield f"http{'s' if tls_context else ''}://127.0.0.1:{port}/hook?token=s3cret"


# ------------------------------------------------------------------------------------- webhooks


def test_signatures_are_those_of_standard_webhooks() -> None:
    """The expected value is from the tests of Standard Webhooks."""
    config = NotifyConfig(
        webhook=Secret("https://a"), webhook_secret=Secret(f"whsec_{SIGNING_KEY}")
    )
    assert config.key is not None
    body = b'{"test": 2432232314}'
    headers = signature_headers(config.key, "msg_p5jXN8AQM9LWM0D4loKWxJek", 1614265330, body)
    assert headers["webhook-signature"] == "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="


@pytest.mark.slow
@pytest.mark.parametrize("url", ["", "https://[half", "https://a:b/", "https://", "x://a"])
async def test_invalid_url_is_reported_as_unreachable(url: str) -> None:
    """The heartbeat's URL file may have been changed to anything since startup."""
    failure = await WebhookClient(url).send("GET", 1010.0)
    assert failure is not None
    assert failure.reason.startswith("cannot be reached (")


def test_text_gives_the_impact_once_as_that_of_the_whole_installation() -> None:
    impact = "clients are affected: api has no healthy server in DNS"
    alerts = (ALERT, ALERT._replace(kind="frozen"))
    payload = build_payload(
        replace(FIRING_NOTIFICATION, alerts=alerts, impact=impact), "fra-1", 1010.0
    )
    assert payload["impact"] == impact
    lines = str(payload["text"]).splitlines()
    assert [line for line in lines if impact in line] == [f"  installation-wide impact: {impact}"]


async def test_a_webhook_gets_a_signed_message() -> None:
    request_log = FakeWebhookReceiver(lambda body: (204, ""))
    with running_http_server(request_log) as url:
        config = NotifyConfig(webhook=Secret(url), webhook_secret=Secret(SIGNING_KEY))
        assert await deliver(config, FIRING_NOTIFICATION) is None
        assert await deliver(config, FIRING_NOTIFICATION, 1012.0) is None
    first_headers, retry_headers = request_log.headers
    assert config.key is not None
    expected_headers = signature_headers(
        config.key, first_headers["webhook-id"], 1010, request_log.bodies[0]
    )
    assert expected_headers.items() <= first_headers.items()
    assert (first_headers["webhook-id"], retry_headers["webhook-timestamp"]) == (
        retry_headers["webhook-id"],
        "1012",
    )
    assert json.loads(request_log.bodies[0]) == {
        "id": "5f0c",
        "message_id": first_headers["webhook-id"],
        "state": "firing",
        "severity": "critical",
        "summary": "www is down: a & b",
        "title": "outage (www)",
        "installation": "fra-1",
        "manual": "",
        "reminder": False,
        "affects_clients": False,
        "in_maintenance": False,
        "worsened": False,
        "ended": None,
        "duration_seconds": None,
        "server_names": {},
        "impact": "",
        "text": "critical: all endpoints down (www) [fra-1]\n  www is down: a & b\n"
        "  next: dnslbctl why www\n  kind: all-down\nrunbook: dnslb explain outage",
        "instance_id": "fra-1",
        "since": "1970-01-01T00:16:40Z",
        "at": "1970-01-01T00:16:50Z",
        "problems": [
            {
                "severity": "critical",
                "kind": "all-down",
                "subject": "www",
                "since": "1970-01-01T00:16:40Z",
                "sentence": "www is down: a & b",
                "next": "dnslbctl why www",
            }
        ],
        "more_problems": 0,
    }


@pytest.mark.slow
@pytest.mark.parametrize(
    ("response", "reason"),
    [
        ((404, "no_service"), 'returned HTTP 404 (body "no_service")'),
        ((302, ""), "returned HTTP 302 Found"),
        ((501, "<!DOCTYPE HTML>\n<html>"), "returned HTTP 501 Not Implemented"),
    ],
)
async def test_rejected_delivery_reports_reason_without_secrets(
    response: tuple[int, str], reason: str
) -> None:
    with running_http_server(FakeWebhookReceiver(lambda body: response)) as url:
        error = await deliver(NotifyConfig(webhook=Secret(url)), FIRING_NOTIFICATION)
    assert error == f"the webhook at {url.split('/')[2]} {reason}"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("response", "reason"),
    [
        (b"\xff\xfe\r\n\r\n", "sent no valid response (illegal status line"),
        (b"HTTP/1.1 200 OK\r\nContent-Length: x\r\n\r\n", "sent no valid response (bad Content-"),
        (b"HTTP/1.1 500 x\r\nContent-Length: 9\r\n\r\nno", 'returned HTTP 500 (body "no")'),
        (
            b"",
            (
                "sent no valid response ("
                "the server closed the connection before completing its response"
            ),
        ),
    ],
)
async def test_malformed_webhook_response_is_reported(response: bytes, reason: str) -> None:
    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            self.request.recv(100_000)
            self.request.sendall(response)

    with serve_in_thread(socketserver.TCPServer(("127.0.0.1", 0), Handler)) as port:
        error = await deliver(
            NotifyConfig(webhook=Secret(f"http://127.0.0.1:{port}/")), FIRING_NOTIFICATION
        )
    assert error is not None
    assert error.startswith(f"the webhook at 127.0.0.1:{port} {reason}")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("retry_after", "expected_delay_s"),
    [
        ("30", 30),
        ("Thu, 01 Jan 1970 00:17:10 GMT", 20),
        ("Thu, 01 Jan 1970 00:00:00 GMT", 0),
        ("86400", 300),
        ("soon", 0),
    ],
)
async def test_retry_after_header_is_parsed(retry_after: str, expected_delay_s: float) -> None:
    with running_http_server(FakeWebhookReceiver(lambda body: (429, ""), retry_after)) as url:
        config = NotifyConfig(webhook=Secret(url))
        sender = Sender(config, config.receivers[0], "fra-1")
        failure = await sender.deliver(FIRING_NOTIFICATION, 1010.0)
    assert failure is not None
    assert failure.retry_after_s == expected_delay_s


async def test_a_webhook_gets_password_and_headers() -> None:
    request_log = FakeWebhookReceiver(lambda body: (204, ""))
    with running_http_server(request_log) as url:
        headers = (
            ("X-Key", SourcedValue("env:KEY", "s3cret")),
            ("content-type", SourcedValue("x", "x/y")),
        )
        webhook_url = Secret(url.replace("://", "://kim:p%40ss@"))
        assert (
            await deliver(
                NotifyConfig(webhook=webhook_url, webhook_headers=headers), FIRING_NOTIFICATION
            )
            is None
        )
    (sent_headers,) = request_log.headers
    assert sent_headers["authorization"] == f"Basic {b64encode(b'kim:p@ss').decode()}"
    assert (sent_headers["x-key"], sent_headers["content-type"]) == ("s3cret", "x/y")


def test_message_id_changes_with_each_message_but_not_between_retries() -> None:
    changes = ({"severity": "warning"}, {"sent_wall": 1.0}, {"since_wall": 1.0})
    later_notifications = [
        replace(FIRING_NOTIFICATION, incident=replace(INCIDENT, **changed_fields))
        for changed_fields in changes
    ]
    assert (
        len(
            {
                notification.id
                for notification in (
                    FIRING_NOTIFICATION,
                    RESOLVED_NOTIFICATION,
                    *later_notifications,
                )
            }
        )
        == 5
    )
    grown_incident = replace(INCIDENT, problems=(("all-down", "api", "critical"),))
    assert replace(FIRING_NOTIFICATION, incident=grown_incident).id == FIRING_NOTIFICATION.id
    assert Notification(INCIDENT, "firing").id == FIRING_NOTIFICATION.id


async def test_unreachable_webhook_is_reported() -> None:
    with serve_in_thread(
        socketserver.TCPServer(("127.0.0.1", 0), socketserver.BaseRequestHandler)
    ) as port:
        pass
    config = NotifyConfig(webhook=Secret(f"http://127.0.0.1:{port}/"))
    error = await deliver(config, FIRING_NOTIFICATION)
    assert error == f"the webhook at 127.0.0.1:{port} cannot be reached (connection refused)"


async def test_unreachable_proxy_is_named_without_its_credentials(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with serve_in_thread(
        socketserver.TCPServer(("127.0.0.1", 0), socketserver.BaseRequestHandler)
    ) as port:
        pass
    monkeypatch.setenv("https_proxy", f"http://kim:hunter2@127.0.0.1:{port}")
    config = NotifyConfig(webhook=Secret("https://hooks.example.org/"))
    error = await deliver(config, FIRING_NOTIFICATION) or ""
    assert f"cannot be reached through proxy 127.0.0.1:{port} (" in error
    assert "hunter2" not in error


async def test_unresponsive_webhook_times_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(delivery, "RESPONSE_S_MAX", 0.2)
    may_respond = threading.Event()
    with running_http_server(
        FakeWebhookReceiver(lambda body: (200, str(may_respond.wait(100))))
    ) as url:
        error = await deliver(NotifyConfig(webhook=Secret(url)), FIRING_NOTIFICATION)
        may_respond.set()
    assert error == f"the webhook at {url.split('/')[2]} did not respond within 0.2 s"


async def test_webhook_with_untrusted_certificate_gets_no_message(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    authority = Authority(tmp_path)
    tls_files = authority.issue("127.0.0.1")
    tls_context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    assert tls_files.cert is not None
    tls_context.load_cert_chain(tls_files.cert, tls_files.key)
    request_log = FakeWebhookReceiver(lambda body: (200, ""))
    with running_http_server(request_log, tls_context) as url:
        error = await deliver(NotifyConfig(webhook=Secret(url)), FIRING_NOTIFICATION)
        assert error is not None
        assert "certificate comes from an unknown CA" in error
        assert request_log.bodies == []
        monkeypatch.setenv("SSL_CERT_FILE", str(authority.ca_file))
        error = await deliver(NotifyConfig(webhook=Secret(url)), FIRING_NOTIFICATION)
        assert error is None


def test_long_messages_are_cut() -> None:
    alerts = tuple(ALERT._replace(kind=f"kind-{index}") for index in range(50))
    payload = build_payload(Notification(INCIDENT, "firing", alerts), "fra-1", 1010.0)
    assert isinstance(payload["problems"], list)
    assert (len(payload["problems"]), payload["more_problems"]) == (20, 30)
    assert str(payload["text"]).splitlines()[-2:] == [
        "and 30 more alerts; see dnslbctl status",
        "runbook: dnslb explain outage",
    ]


def test_settings_name_the_installation_and_link_the_manual() -> None:
    manual_url = "https://wiki.example.org/dnslb/docs"
    next_step = "see docs/providers/bind.md#keys, not /srv/docs/notes.md"
    notification = Notification(
        INCIDENT, "firing", (ALERT._replace(next=next_step),), is_reminder=True
    )
    payload = build_payload(
        notification, "fra-1", 0.0, NotifyConfig(installation="eu", manual_url=manual_url)
    )
    linked_step = f"see {manual_url}/providers/bind.md#keys, not /srv/docs/notes.md"
    assert str(payload["text"]).splitlines() == [
        "reminder: critical: all endpoints down (www) [eu]",
        "  www is down: a & b",
        f"  next: {linked_step}",
        "  kind: all-down",
        f"manual: {manual_url}/reference/alerts.md#outage",
    ]
    assert payload["problems"][0]["next"] == linked_step
    assert (payload["installation"], payload["reminder"]) == ("eu", True)
    assert payload["manual"] == f"{manual_url}/reference/alerts.md#outage"
    default_payload = build_payload(notification, "fra-1", 0.0)
    assert (default_payload["manual"], default_payload["problems"][0]["next"]) == ("", next_step)


# ------------------------------------------------------------------------------------- commands


async def test_a_command_gets_the_message_and_no_secrets(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("AUTODNS_PASSWORD", "s3cret")
    monkeypatch.setenv("https_proxy", "http://proxy.example.org:3128")
    script = f"cat > {tmp_path}/message; env > {tmp_path}/env"
    config = NotifyConfig(command=("sh", "-c", script))
    assert await deliver(config, RESOLVED_NOTIFICATION, 1762.0) is None
    message = json.loads((tmp_path / "message").read_text())
    assert message["text"] == (
        "resolved: outage (www) and 2 other alerts; first raised at 1970-01-01T00:16:40Z [fra-1]"
    )
    env_output = (tmp_path / "env").read_text()
    assert "DNSLB_STATE=resolved\n" in env_output
    assert "https_proxy=http://proxy.example.org:3128\n" in env_output
    assert "s3cret" not in env_output


@pytest.mark.parametrize(
    ("command", "reason"),
    [
        (
            ("sh", "-c", "echo no route >&2; exit 3"),
            'the command sh exited with 3 (output "no route")',
        ),
        (("/nowhere/x",), "the command /nowhere/x cannot be started (no such file or directory)"),
    ],
)
async def test_failed_notify_command_is_reported(command: tuple[str, ...], reason: str) -> None:
    error = await deliver(NotifyConfig(command=command), FIRING_NOTIFICATION)
    assert error is not None
    assert error.startswith(reason)


# ------------------------------------------------------------------------ the manual's examples


def install_example_script(name: str, tmp_path: Path, old: str, new: str) -> NotifyConfig:
    """The script of the manual, which has to reach ``new`` instead of ``old``."""
    assert old in EXAMPLE_SCRIPTS[name]
    script_path = tmp_path / "notify"
    script_path.write_text(EXAMPLE_SCRIPTS[name].replace(old, new))
    return NotifyConfig(command=(sys.executable, str(script_path)))


def pagerduty_response(body: dict[str, object]) -> tuple[int, str]:
    """The Events API v2: what must be there, and its limits."""
    payload = body["payload"]
    assert isinstance(payload, dict)
    is_valid = (
        len(str(body["routing_key"])) == 32
        and body["event_action"] in ("trigger", "acknowledge", "resolve")
        and 0 < len(str(body["dedup_key"])) <= 255
        and 0 < len(payload["summary"]) <= 1024
        and payload["severity"] in ("critical", "error", "warning", "info")
        and payload["source"]
    )
    return (202, '{"status": "success"}') if is_valid else (400, '{"status": "invalid event"}')


@pytest.mark.slow
async def test_documented_pagerduty_example_triggers_and_resolves(tmp_path: Path) -> None:
    request_log = FakeWebhookReceiver(pagerduty_response)
    with running_http_server(request_log) as url:
        config = install_example_script(
            "PagerDuty", tmp_path, "https://events.pagerduty.com/v2/enqueue", url
        )
        warning_notification = Notification(
            replace(INCIDENT, severity="warning"), "firing", (ALERT,)
        )
        for notification in (warning_notification, FIRING_NOTIFICATION, RESOLVED_NOTIFICATION):
            assert await deliver(config, notification) is None
    events = [json.loads(body) for body in request_log.bodies]
    assert [event["event_action"] for event in events] == [*["trigger"] * 2, *["resolve"] * 2]
    warning_key, critical_key, *resolved_keys = (event["dedup_key"] for event in events)
    assert warning_key != critical_key
    assert {warning_key, critical_key} == {*resolved_keys}


def teams_response(body: dict[str, object]) -> tuple[int, str]:
    """A workflow that posts the adaptive cards of a request."""
    attachments = body["attachments"]
    assert isinstance(attachments, list)
    (attachment,) = attachments
    is_valid = attachment["contentType"] == "application/vnd.microsoft.card.adaptive"
    return (
        (202, "")
        if is_valid and attachment["content"]["type"] == "AdaptiveCard"
        else (400, "no card")
    )


@pytest.mark.slow
async def test_documented_teams_example_delivers_message(tmp_path: Path) -> None:
    request_log = FakeWebhookReceiver(teams_response)
    with running_http_server(request_log) as url:
        url_match = re.search(r"https://[^\"]+logic.azure.com[^\"]+", EXAMPLE_SCRIPTS["Teams"])
        assert url_match is not None
        assert (
            await deliver(
                install_example_script("Teams", tmp_path, url_match[0], url), FIRING_NOTIFICATION
            )
            is None
        )
    blocks = json.loads(request_log.bodies[0])["attachments"][0]["content"]["body"]
    title, alert_text, _, _, _ = (block["inlines"][0]["text"] for block in blocks)
    assert title.startswith("critical: all endpoints down (www)")
    assert alert_text == "  www is down: a & b"


@pytest.mark.slow
async def test_documented_alertmanager_example_fires_and_resolves(tmp_path: Path) -> None:
    """Alertmanager identifies an alert by its labels, and resolves it at its end time."""
    request_log = FakeWebhookReceiver(lambda body: (200, ""))
    with running_http_server(request_log) as url:
        example_url = "http://alertmanager.example.org:9093/api/v2/alerts"
        config = install_example_script("Alertmanager", tmp_path, example_url, url)
        for notification in (FIRING_NOTIFICATION, RESOLVED_NOTIFICATION):
            assert await deliver(config, notification) is None
    (firing_alert,), resolved_alerts = map(json.loads, request_log.bodies)
    end_times = [
        datetime.fromisoformat(alert["endsAt"]).timestamp()
        for alert in (firing_alert, *resolved_alerts)
    ]
    assert end_times == [1010.0 + 7 * 86400, 1010.0, 1010.0]
    assert firing_alert["labels"] in [alert["labels"] for alert in resolved_alerts]
    assert firing_alert["labels"]["alertname"] == "dnslb"


class SmtpHandler(socketserver.StreamRequestHandler):
    """An SMTP server (RFC 5321) that can receive one message."""

    emails: list[str]

    def handle(self) -> None:
        self._reply("220 mail.example.org")
        while line := self.rfile.readline().decode().strip():
            if line.upper() == "DATA":
                self._reply("354 go on")
                mail = ""
                while (line := self.rfile.readline().decode()) != ".\r\n":
                    mail += line
                self.emails.append(mail)
            self._reply("221 bye" if line.upper() == "QUIT" else "250 ok")

    def _reply(self, text: str) -> None:
        self.wfile.write(f"{text}\r\n".encode())


@pytest.mark.slow
async def test_documented_mail_example_delivers_message(tmp_path: Path) -> None:
    SmtpHandler.emails = []
    with serve_in_thread(socketserver.TCPServer(("127.0.0.1", 0), SmtpHandler)) as port:
        config = install_example_script("Mail", tmp_path, '"localhost", 25', f'"127.0.0.1", {port}')
        assert await deliver(config, FIRING_NOTIFICATION) is None
    (mail,) = SmtpHandler.emails
    assert "Subject: firing: www is down: a & b\r\n" in mail
    assert f"Message-ID: <{FIRING_NOTIFICATION.id}@dnslb.example.org>\r\n" in mail
    assert "Date: " in mail
    assert "dnslbctl why www" in mail
