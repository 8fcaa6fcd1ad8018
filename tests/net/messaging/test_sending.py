"""The real worker sends to strict doubles of the services, through a proxy with a login."""

import socket

import pytest

from dnslb.net.messaging import client
from dnslb.net.messaging.client import send_message
from dnslb.net.messaging.protocol import Failure
from tests.doubles.messaging_services import TELEGRAM_CHAT_IDS, TOKEN, URL_BY_SERVICE
from tests.doubles.pki import Authority
from tests.net.messaging.messages import FIRST_LINE, PAGE, RESOLUTION, stripped_lines

pytestmark = pytest.mark.slow

SLACK_URL = URL_BY_SERVICE["Slack"]
PAGERDUTY_URL = URL_BY_SERVICE["PagerDuty"]
HUGE_TEXT = FIRST_LINE + f"\n  {'ü😀<.@' * 500}" * 80


@pytest.mark.parametrize(
    "service",
    [pytest.param(s, marks=[pytest.mark.smoke] if s == "Telegram" else []) for s in URL_BY_SERVICE],
)
async def test_foreign_text_stays_text_and_nothing_is_loaded(services, service):
    assert await send_message(URL_BY_SERVICE[service], PAGE) is None
    (post,) = services.posts[service]
    assert stripped_lines(post.text) == stripped_lines(PAGE.text)
    assert post.markup == []
    sent_text = f"{post.request.headers} {post.request.payload}".lower()
    assert [word for word in ("apprise", "image", "icon", "avatar") if word in sent_text] == []


@pytest.mark.parametrize("service", URL_BY_SERVICE)
async def test_long_message_is_shortened_to_the_services_limit(services, service):
    message = PAGE._replace(text=HUGE_TEXT, summary=HUGE_TEXT)
    assert await send_message(URL_BY_SERVICE[service], message) is None
    (post,) = services.posts[service]
    assert post.text.startswith(FIRST_LINE)
    assert service == "PagerDuty" or post.text.endswith("(shortened; see dnslbctl status)")
    assert post.markup == []


@pytest.mark.parametrize("service", URL_BY_SERVICE)
async def test_message_about_300_names_is_accepted_and_readable(services, service):
    lines = [f"www-{n}.example.org (A): 192.0.2.{n % 250} is down (HTTP 503)" for n in range(300)]
    message = PAGE._replace(text="\n  ".join([FIRST_LINE, *lines]), summary="; ".join(lines))
    assert await send_message(URL_BY_SERVICE[service], message) is None
    (post,) = services.posts[service]
    shown_lines = stripped_lines(post.text)
    assert shown_lines[:21] == [FIRST_LINE, *lines[:20]]
    assert shown_lines[-1] in (lines[-1], "(shortened; see dnslbctl status)")


async def test_message_that_discord_does_not_save_is_a_failure(services):
    services.discord_saves_messages = False
    assert await send_message(URL_BY_SERVICE["Discord"], PAGE) == Failure("returned HTTP 500")


async def test_pagerduty_incident_opens_worsens_and_resolves(services):
    stages = [PAGE._replace(severity="warning"), PAGE, PAGE, PAGE._replace(worsened=True)]
    for message in stages:
        assert await send_message(PAGERDUTY_URL, message) is None
    # The shipped script uses the same keys, so a URL can replace it during an incident.
    assert services.open_incidents == {"5f0c-warning", "5f0c-critical", "5f0c-critical-clients"}
    events = [post.request.payload["payload"] for post in services.posts["PagerDuty"]]
    assert [event["severity"] for event in events] == ["warning", *["critical"] * 3]
    assert events[-1]["summary"] == f"client impact: {PAGE.summary}"
    assert events[-1]["source"] == "fra-1"
    assert await send_message(PAGERDUTY_URL, RESOLUTION._replace(worsened=True)) is None
    assert services.open_incidents == set()
    assert not any("authorization" in post.request.headers for post in services.posts["PagerDuty"])


async def test_pagerduty_url_cannot_turn_a_resolution_into_a_page(services):
    url = f"pagerduty://{TOKEN}@api-key?action=trigger&dedup=fixed"
    for message in (PAGE, RESOLUTION):
        assert await send_message(url, message) is None
    assert services.posts["PagerDuty"][0].request.payload["dedup_key"] == "5f0c-critical"
    assert services.open_incidents == set()


async def test_retry_skips_the_chats_that_have_the_message(services):
    url = f"tgram://123456789:{TOKEN}/{TELEGRAM_CHAT_IDS[0]}/999/{TELEGRAM_CHAT_IDS[1]}"
    failure = await send_message(url, PAGE)
    assert "chat not found" in failure.reason
    assert await send_message(url, PAGE, failure.reached_targets) == failure
    chat_ids = [post.request.payload["chat_id"] for post in services.posts["Telegram"]]
    assert sorted(chat_ids) == sorted(TELEGRAM_CHAT_IDS)


async def test_rejection_is_quoted_without_the_secret(services):
    services.faults["Slack"] = (429, f"slow down, /services/{TOKEN}\nnow", {"Retry-After": "7"})
    failure = await send_message(SLACK_URL, PAGE)
    assert failure == Failure('returned HTTP 429 (body "slow down, *** now")', "7")


async def test_redirect_is_not_followed(services):
    services.faults["Slack"] = (307, "", {"Location": "https://ntfy.sh/"})
    assert await send_message(SLACK_URL, PAGE) == Failure("returned HTTP 307")
    assert services.tunnel_count == 1


async def test_untrusted_certificate_is_refused(services, monkeypatch, tmp_path):
    monkeypatch.setenv("SSL_CERT_FILE", str(Authority(tmp_path / "other").ca_file))
    failure = await send_message(SLACK_URL, PAGE)
    assert failure.reason.startswith("has an untrusted certificate (")
    assert not services.posts


async def test_wrong_proxy_password_is_reported_but_not_quoted(services, monkeypatch):
    monkeypatch.setenv("HTTPS_PROXY", services.environ["HTTPS_PROXY"].replace("@", "typo@"))
    failure = await send_message(SLACK_URL, PAGE)
    assert failure.reason == (
        "cannot be reached through the proxy "
        "(Tunnel connection failed: 407 Proxy Authentication Required)"
    )


async def test_local_service_is_reached_without_the_proxy(services):
    with socket.socket() as closed_socket:
        closed_socket.bind(("127.0.0.1", 0))
        url = f"ntfys://127.0.0.1:{closed_socket.getsockname()[1]}/{TOKEN}"
        failure = await send_message(url, PAGE)
    assert failure == Failure("cannot be reached (Connection refused)")
    assert services.tunnel_count == 0


async def test_worker_gets_the_url_only_on_standard_input(monkeypatch, tmp_path):
    monkeypatch.setenv("SLACK_URL", SLACK_URL)
    script = f'cd {tmp_path}; cat >input; {{ env; echo "$@"; }} >visible; kill -KILL $$'
    monkeypatch.setattr(client, "_WORKER_ARGV", ("sh", "-c", script, "worker"))
    failure = await send_message(SLACK_URL, PAGE)
    assert failure == Failure("failed (Apprise was killed by signal 9)")
    assert TOKEN in (tmp_path / "input").read_text()
    assert TOKEN not in (tmp_path / "visible").read_text()


async def test_worker_that_hangs_is_stopped(monkeypatch):
    monkeypatch.setattr(client, "_WORKER_ARGV", ("sleep", "600"))
    monkeypatch.setattr(client, "WORKER_TIMEOUT_S", 0.2)
    failure = await send_message(SLACK_URL, PAGE)
    assert failure == Failure("did not accept the message within 0.2 s")


async def test_slack_gets_the_first_line_for_phones(services):
    assert await send_message(SLACK_URL, PAGE._replace(text="down <!channel>\nmore")) is None
    (attachment,) = services.posts["Slack"][0].request.payload["attachments"]
    assert attachment["fallback"] == "down &lt;!channel&gt;"


@pytest.mark.parametrize(
    ("query", "message", "priority"),
    [
        ("", PAGE, "high"),
        ("?priority=low", PAGE, "low"),
        ("", PAGE._replace(severity="warning"), None),
        ("", RESOLUTION, None),
    ],
)
async def test_ntfy_page_has_a_high_priority_by_default(services, query, message, priority):
    assert await send_message(URL_BY_SERVICE["ntfy"] + query, message) is None
    assert services.posts["ntfy"][0].request.headers.get("x-priority") == priority


async def test_discord_url_keeps_its_thread(services):
    assert await send_message(f"{URL_BY_SERVICE['Discord']}?thread_id=4711", PAGE) is None
    assert services.posts["Discord"][0].request.query["thread_id"] == ["4711"]
