"""Strict doubles of Slack, Teams, Telegram, Discord, ntfy and PagerDuty, behind an HTTP proxy.

Most of these services have fixed host names. The double is therefore a proxy on loopback that
responds to each tunnel itself, with a certificate for that name. It never forwards anything.

Each parser names its sources. None has been compared with the live service, and the responses to a
wrong URL are only plausible.
"""

import html
import json
import re
import ssl
from base64 import b64encode
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import parse_qs, urlsplit

from tests.doubles.pki import Authority
from tests.doubles.threaded_server import serve_in_thread

TOKEN = "s3cretT0kenS3cretT0kenS3cretT0k3"
"""The secret in every URL. PagerDuty's keys have 32 characters."""
TELEGRAM_CHAT_IDS = (-1001234567890, 4711)
TEAMS_HOST = "default0123.ab.environment.api.powerplatform.com"
_TEAMS_PATH = "/powerautomate/automations/direct/workflows/0123abcd/triggers/manual/paths/invoke"
URL_BY_SERVICE = {
    "Slack": f"https://hooks.slack.com/services/T00000000/B00000000/{TOKEN}",
    "Teams": f"https://{TEAMS_HOST}:443{_TEAMS_PATH}"
    f"?api-version=1&sp=%2Ftriggers%2Fmanual%2Frun&sv=1.0&sig={TOKEN}",
    "Telegram": f"tgram://123456789:{TOKEN}/{TELEGRAM_CHAT_IDS[0]}",
    "Discord": f"https://discord.com/api/webhooks/123456789/{TOKEN}",
    "ntfy": f"https://ntfy.sh/{TOKEN}",
    "PagerDuty": f"pagerduty://{TOKEN}",
}
_SERVICE_BY_HOST = {
    "hooks.slack.com": "Slack",
    TEAMS_HOST: "Teams",
    "api.telegram.org": "Telegram",
    "discord.com": "Discord",
    "ntfy.sh": "ntfy",
    "events.pagerduty.com": "PagerDuty",
}
_PROXY_LOGIN = "dnslb:pr0xyPassw0rd"
_DISCORD_SUPPRESS_EMBEDS = 4


class Rejection(Exception):
    """An error response, with its status and body."""


class Request(NamedTuple):
    path: str
    query: dict[str, list[str]]
    headers: dict[str, str]
    body: bytes
    payload: Any


class Post(NamedTuple):
    """An accepted message."""

    text: str
    """What a reader sees, without zero-width spaces."""
    markup: list[str]
    """The mentions, links and formatting that the service would act on."""
    request: Request


def _require(condition: object, status: int, body: str) -> None:
    if not condition:
        raise Rejection(status, body)


def _slack(request: Request) -> tuple[str, list[str]]:
    """Follows api.slack.com/docs/message-formatting, and `MessageAttachment` in node-slack-sdk.

    The errors and the length at which Slack truncates are not confirmed by these sources.
    """
    _require(request.path == urlsplit(URL_BY_SERVICE["Slack"]).path, 404, "no_service")
    attachments = request.payload.get("attachments", [])
    parts = [request.payload.get("text")]
    parts += [attachment.get(key) for attachment in attachments for key in ("title", "text")]
    text = "\n".join(filter(None, parts))
    _require(text, 400, "no_text")
    has_content = all(one.get("text") or one.get("fallback") for one in attachments)
    _require(has_content, 400, "invalid_payload")
    text = text[:40_000]
    markup = re.findall("<.*?>", text)
    if request.payload.get("mrkdwn", True) or any("mrkdwn_in" in one for one in attachments):
        markup += re.findall(r"([*_~`]).+?\1", text)
    return html.unescape(text), markup


def _markdown(text: str) -> tuple[str, list[str]]:
    unescaped_text = re.sub(r"\\\W|\\_", "", text)
    markup = re.findall(r"(?m)[*_~`|\[<]|^#", unescaped_text) + re.findall(r"@\w+", text)
    return re.sub(r"\\(\W|_)", r"\1", text), markup


def _teams_block(block: dict[str, Any]) -> tuple[str, list[str]]:
    if block["type"] == "RichTextBlock":
        _require(all(run["type"] == "TextRun" for run in block["inlines"]), 400, "not a TextRun")
        return "".join(run["text"] for run in block["inlines"]).replace("\n", " "), []
    _require(block["type"] == "TextBlock" and block["wrap"], 400, "the text would be cut off")
    # Only a blank line starts a new line, and the mobile apps show most backslashes.
    text = "\n".join(part.replace("\n", " ") for part in block["text"].split("\n\n"))
    return re.sub(r"\\([*_\[\])])", r"\1", text), _markdown(text)[1]


def _teams(request: Request) -> tuple[str, list[str]]:
    """Follows "Format cards in Teams" and the Adaptive Cards text features at learn.microsoft.com.

    Escapes follow MarkDownBlockParser.cpp in microsoft/Teams-AdaptiveCards-Mobile (c6faeb4e).
    The size limit and the workflow's responses are not confirmed by these sources.
    """
    _require(request.path == _TEAMS_PATH, 404, '{"error":{"code":"WorkflowNotFound"}}')
    query = parse_qs(urlsplit(URL_BY_SERVICE["Teams"]).query)
    _require(request.query == query, 401, '{"error":{"code":"AuthorizationFailed"}}')
    _require(len(request.body.decode().encode("utf-16")) <= 28_000, 413, "RequestEntityTooLarge")
    (attachment,) = request.payload["attachments"]
    card = attachment["content"]
    is_card = attachment["contentType"] == "application/vnd.microsoft.card.adaptive"
    _require(is_card and card["type"] == "AdaptiveCard", 400, "not an Adaptive Card")
    blocks = [_teams_block(block) for block in card["body"]]
    text = "\n".join(line for line, _ in blocks)
    markup = [item for _, items in blocks for item in items]
    return text, markup + re.findall(r"\{\{", text) + card["msteams"].get("entities", [])


def _telegram(request: Request) -> tuple[str, list[str]]:
    """Follows Client.cpp in tdlib/telegram-bot-api.

    The limit of 4,096 characters is as client libraries quote it. The HTML rules are not confirmed.
    """

    def error(description: str) -> str:
        return json.dumps({"ok": False, "description": description})

    payload = request.payload
    _require(request.path == f"/bot123456789:{TOKEN}/sendMessage", 401, error("Unauthorized"))
    _require(payload["chat_id"] in TELEGRAM_CHAT_IDS, 400, error("Bad Request: chat not found"))
    _require(payload["parse_mode"] == "HTML", 400, error("the double parses only HTML"))
    _require(len(payload["text"].encode()) <= 2**15, 400, error("Bad Request: text is too long"))
    tag_pattern = r"</?(?:a|b|blockquote|code|em|i|pre|s|strong|u)(?: [^<>]*)?>"
    untagged = re.sub(tag_pattern, "", payload["text"])
    is_invalid = re.search(r"[<>]|&(?!(lt|gt|amp|quot|#\d+|#x[\da-f]+);)", untagged)
    _require(not is_invalid, 400, error("Bad Request: can't parse entities"))
    text = html.unescape(untagged).replace("\r", "")
    _require(0 < len(text.encode("utf-16-le")) <= 2 * 4096, 400, error("message is too long"))
    markup = re.findall(tag_pattern, payload["text"]) + re.findall(r"@\w+", text)
    return text, markup + ([] if payload.get("disable_web_page_preview") else ["link previews"])


def _discord(request: Request) -> tuple[str, list[str]]:
    """Follows "Execute Webhook" in discord/discord-api-docs (c98d64bc), except for Markdown."""
    path = urlsplit(URL_BY_SERVICE["Discord"]).path
    _require(request.path == path, 401, '{"message": "Invalid Webhook Token", "code": 50027}')
    content = request.payload.get("content", "")
    _require(content, 400, '{"message": "Cannot send an empty message", "code": 50006}')
    _require(len(content) <= 2000, 400, '{"message": "Invalid Form Body", "code": 50035}')
    text, markup = _markdown(content)
    has_previews = not request.payload.get("flags", 0) & _DISCORD_SUPPRESS_EMBEDS
    return text, markup + (["link previews"] if has_previews else [])


def _ntfy(request: Request) -> tuple[str, list[str]]:
    """Follows `transformBodyJSON` and `handlePublishBody` in binwiederhier/ntfy (81a486ad)."""
    payload = request.payload
    _require(len(request.body) < 8192, 413, '{"code":41303,"error":"JSON body too large"}')
    _require(request.path == "/" and payload["topic"] == TOKEN, 403, '{"error":"forbidden"}')
    # A longer message becomes an attachment, which a server refuses unless it stores them.
    is_text = len(payload["message"].encode()) < 4096
    _require(is_text, 400, '{"code":40014,"error":"invalid request: attachments not allowed"}')
    is_markdown = payload.get("markdown") or "x-markdown" in request.headers
    text = "\n".join(filter(None, (payload.get("title"), payload["message"])))
    return text, ["Markdown"] if is_markdown else []


def _pagerduty(request: Request) -> tuple[str, list[str]]:
    """Follows docs/events-API-v2 in PagerDuty/developer-docs (9422439).

    It also demands a deduplication key for a trigger, without which dnslb could not resolve it.
    """
    event = request.payload
    _require(request.path == "/v2/enqueue", 404, "Not Found")
    _require(event["routing_key"] == TOKEN, 400, "Invalid routing key")
    _require(len(request.body) <= 512_000, 400, "Event object is too large")
    _require(event["event_action"] in ("trigger", "resolve"), 400, "Event object is invalid")
    _require(0 < len(event["dedup_key"]) <= 255, 400, "Event object is invalid")
    if event["event_action"] == "resolve":
        return "", []
    details = event["payload"]
    is_valid = details["source"] and details["severity"] in ("critical", "error", "warning", "info")
    _require(is_valid and 0 < len(details["summary"]) <= 1024, 400, "Event object is invalid")
    return details["custom_details"]["text"], event.get("images", []) + event.get("links", [])


_PARSER_AND_RESPONSE_BY_SERVICE = {
    "Slack": (_slack, 200, "ok"),
    "Teams": (_teams, 202, ""),
    "Telegram": (_telegram, 200, '{"ok":true,"result":{"message_id":1}}'),
    "Discord": (_discord, 200, '{"id":"1"}'),
    "ntfy": (_ntfy, 200, '{"id":"1","event":"message"}'),
    "PagerDuty": (_pagerduty, 202, '{"status":"success","message":"Event processed"}'),
}


class MessagingServices:
    """The six services. A client reaches them with the variables in ``environ``."""

    def __init__(self, authority: Authority) -> None:
        self.authority = authority
        self.posts: dict[str, list[Post]] = defaultdict(list)
        self.faults: dict[str, tuple[int, str, dict[str, str]]] = {}
        """The status, body and headers with which a service responds to every request."""
        self.open_incidents: set[str] = set()
        """The deduplication keys of PagerDuty's open incidents."""
        self.discord_saves_messages = True
        self.tunnel_count = 0
        self.environ = {"SSL_CERT_FILE": str(authority.ca_file)}
        files = authority.issue(*_SERVICE_BY_HOST)
        self.tls_context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.tls_context.load_cert_chain(files.cert, files.key)

    def texts(self, service: str) -> list[str]:
        return [post.text for post in self.posts[service]]

    def respond(self, service: str, request: Request) -> tuple[int, str, dict[str, str]]:
        if service in self.faults:
            return self.faults[service]
        parse, status, body = _PARSER_AND_RESPONSE_BY_SERVICE[service]
        try:
            _require(request.headers["content-type"].startswith("application/json"), 415, "")
            text, markup = parse(request)
        except Rejection as rejection:
            return *rejection.args, {}
        except (KeyError, TypeError, ValueError) as error:
            return 400, f"invalid_payload: {error!r}", {}
        if service == "Discord":
            # Only a client that waits learns that its message was not saved.
            if request.query.get("wait") != ["true"]:
                status, body = 204, ""
            elif not self.discord_saves_messages:
                status, body = 500, ""
            if not self.discord_saves_messages:
                return status, body, {}
        if service == "PagerDuty":
            is_trigger = request.payload["event_action"] == "trigger"
            update = self.open_incidents.add if is_trigger else self.open_incidents.discard
            update(request.payload["dedup_key"])
        self.posts[service].append(Post(text.replace("\u200b", ""), markup, request))
        return status, body, {}


class _Handler(BaseHTTPRequestHandler):
    """Handles the proxy's CONNECT request, and then the one request inside the tunnel."""

    def do_CONNECT(self) -> None:
        services = self.server.services
        services.tunnel_count += 1
        login = f"Basic {b64encode(_PROXY_LOGIN.encode()).decode()}"
        if self.headers["Proxy-Authorization"] != login:
            self.send_error(407)
        elif self.path.removesuffix(":443") not in _SERVICE_BY_HOST:
            self.send_error(502)
        else:
            self.send_response(200)
            self.end_headers()
            try:
                tunnel = services.tls_context.wrap_socket(self.connection, server_side=True)
            except OSError:
                return  # The client does not trust the certificate.
            with tunnel:
                _Handler(tunnel, self.client_address, self.server)

    def do_POST(self) -> None:
        url = urlsplit(self.path)
        content = self.rfile.read(int(self.headers["Content-Length"]))
        headers = {name.lower(): value for name, value in self.headers.items()}
        request = Request(url.path, parse_qs(url.query), headers, content, json.loads(content))
        service = _SERVICE_BY_HOST[headers["host"].removesuffix(":443")]
        status, body, response_headers = self.server.services.respond(service, request)
        self.send_response(status)
        for name, value in {"Content-Length": len(body.encode()), **response_headers}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body.encode())

    def log_message(self, *args: object) -> None:
        pass


@contextmanager
def running_services(
    directory: Path, authority: Authority | None = None
) -> Iterator[MessagingServices]:
    """Serve the doubles on loopback. Without ``authority``, create one below ``directory``."""
    services = MessagingServices(authority or Authority(directory / "messaging-ca"))
    server = ThreadingHTTPServer(("127.0.0.1", 0), _Handler)
    server.services = services
    with serve_in_thread(server) as port:
        services.environ["HTTPS_PROXY"] = f"http://{_PROXY_LOGIN}@127.0.0.1:{port}"
        yield services
