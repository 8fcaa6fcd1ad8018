"""Lays out a Teams card as plain text. Runs in the worker.

Apprise puts escaped Markdown into a TextBlock. The mobile apps remove a backslash only before a few
characters, and would show one before each dot of a name or address. A TextRun has no Markdown.
"""

from typing import Any


def card_body(text: str) -> list[dict[str, object]]:
    """Return the elements of an Adaptive Card that shows ``text``, one for each line."""
    return [
        {"type": "RichTextBlock", "spacing": "None", "inlines": [{"type": "TextRun", "text": line}]}
        for line in text.split("\n")
        if line
    ]


def use_plain_card(plugin: Any) -> None:
    """Replace the body of the card that a Workflows plugin sends."""
    generate_payload = plugin.gen_payload

    def generate_plain_payload(body: str, **options: object) -> Any:
        payload = generate_payload(body, **options)
        payload["attachments"][0]["content"]["body"] = card_body(body)
        return payload

    plugin.gen_payload = generate_plain_payload
