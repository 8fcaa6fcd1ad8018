"""Adds what a service needs for the notification on a phone. Runs in the worker."""

import html
from typing import Any

from dnslb.net.messaging.protocol import Message
from dnslb.net.messaging.services import NTFY, known_service


def priority_defaults(url: str, message: Message) -> dict[str, object]:
    """Return the plugin settings that make a page stand out, unless the URL has its own."""
    is_page = message.state == "firing" and message.severity == "critical"
    return {"priority": "high"} if is_page and known_service(url) is NTFY else {}


def add_slack_fallback(plugin: Any, body: str) -> None:
    """Give each attachment the first line as its ``fallback``, which is what a phone shows."""
    send = plugin._send
    first_line = html.escape(body.partition("\n")[0], quote=False)

    def send_with_fallback(url: str, payload: dict[str, Any], **options: object) -> Any:
        for attachment in payload.get("attachments", ()):
            attachment.setdefault("fallback", first_line)
        return send(url, payload, **options)

    plugin._send = send_with_fallback
