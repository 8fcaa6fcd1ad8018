"""An arrow key whose bytes come late is still one key, and esc still works."""

import pytest
from textual.events import Key
from textual.message import Message

from dnslbctl.console.terminal.escape_sequences import EscapeSequenceBuffer
from tests.patience import poll_attempts


@pytest.mark.parametrize(
    ("input_text", "expected_keys"),
    [
        ("\x1b[B", ["down"]),
        ("\x1bOA", ["up"]),
        ("\x1b2", ["escape", "2"]),
        ("\x1b[x", ["escape", "[", "x"]),
        ("a[B", ["a", "[", "B"]),
        ("\x1b\x1b[D", ["escape", "left"]),
        ("\x1b", ["escape"]),
    ],
)
def test_split_escape_sequence_is_reassembled_into_one_key(
    input_text: str, expected_keys: list[str]
) -> None:
    messages: list[Message] = []
    buffer = EscapeSequenceBuffer(messages.append)
    for character in input_text:
        buffer.feed(Key("escape" if character == "\x1b" else character, character))
    assert any(len(messages) == len(expected_keys) for _ in poll_attempts())
    assert [message.key for message in messages if isinstance(message, Key)] == expected_keys
