"""Fits a message to a service, so that it stays plain text and is not too long. Runs in the worker.

A message quotes servers and operators. Apprise escapes the body for the services that it knows to
render markup, but it escapes no title and no mention, and by default shortens nothing.
"""

import json
import re
from bisect import bisect_right
from typing import Any

from apprise import NotifyFormat, OverflowMode
from apprise.conversion import convert_between

from dnslb.net.messaging.plugins import plugin_name
from dnslb.net.messaging.teams_card import card_body

_SHORTENED_NOTE = "\n(shortened; see dnslbctl status)"
_MARKDOWN_CHATS = frozenset(
    (
        *("discord", "fluxer", "guilded", "humhub", "mattermost", "misskey", "nextcloudtalk"),
        *("notifiarr", "revolt", "ryver", "zulip"),
    )
)
"""The plugins whose service renders Markdown in what Apprise sends as plain text."""
_CHATS = _MARKDOWN_CHATS.union(
    ("feishu", "flock", "lark", "mastodon", "matrix", "slack", "telegram", "workflows")
)
"""The plugins whose service has mentions, besides those to which Apprise sends Markdown."""
_LENGTH_MAX_BY_PLUGIN = {"ntfy": 4000, "workflows": 12_000}
"""ntfy turns 4,096 bytes or more into an attachment. Teams accepts 28 KB, counted as UTF-16."""
_MARKDOWN_SYNTAX = re.compile(r"[\\`*_~|\[\]<>]|(?<!\S)#|^-", re.MULTILINE)
_MENTION_START = re.compile(r"@|<(?=at\b)|\{(?=\{)", re.IGNORECASE)
"""Matches what a backslash cannot disarm: @name, <at>name</at>, and {{DATE(...)}} in Teams."""


def render(text: str, plugin: Any) -> tuple[str, str]:
    """Return the title and the body to give a plugin as plain text."""
    name = plugin_name(type(plugin))
    is_markdown = plugin.resolve_format(NotifyFormat.TEXT) == NotifyFormat.MARKDOWN
    is_chat = is_markdown or name in _CHATS
    first_line, _, rest = text.partition("\n")
    title = "" if is_chat else truncate(first_line, max(plugin.title_maxlen, 0))
    if title == first_line and rest:
        text = rest
    is_plain_card = name == "workflows" and not plugin.template
    if name == "workflows" and plugin.template:
        # A TextBlock joins lines unless a blank one separates them.
        text = text.replace("\n", "\n\n")

    def escaped(body: str) -> str:
        if is_chat:
            body = _MENTION_START.sub("\\g<0>\N{ZERO WIDTH SPACE}", body)
        if name in _MARKDOWN_CHATS and not is_markdown:
            body = _MARKDOWN_SYNTAX.sub(r"\\\g<0>", body)
        return body

    def sent_length(body: str) -> int:
        """Return the length as JSON, which is no less than in any unit that a service counts."""
        body = escaped(body)
        if is_markdown:
            body = convert_between(NotifyFormat.TEXT, NotifyFormat.MARKDOWN, body)
        return len(json.dumps(card_body(body) if is_plain_card else body))

    length_max = _LENGTH_MAX_BY_PLUGIN.get(name, plugin.body_maxlen)
    if plugin.overflow_mode == OverflowMode.UPSTREAM and sent_length(text) > length_max:
        lengths = range(1, min(len(text), length_max))
        end = bisect_right(
            lengths, length_max, key=lambda n: sent_length(text[:n] + _SHORTENED_NOTE)
        )
        text = text[:end] + _SHORTENED_NOTE
    # In a mail's subject, "=?" would start an encoded word (RFC 2047).
    return title.replace("=?", "=\N{ZERO WIDTH SPACE}?"), escaped(text)


def truncate(text: str, bytes_max: int) -> str:
    return text.encode()[:bytes_max].decode(errors="ignore")
