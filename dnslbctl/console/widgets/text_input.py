"""A single-line text input that handles keys strictly in the order of arrival."""

from textual.binding import Binding
from textual.events import Key
from textual.widgets import Input

_ACTION_BY_KEY = {
    key: binding.action
    for binding in Input.BINDINGS
    if isinstance(binding, Binding)
    for key in binding.key.split(",")
}


class TextInput(Input):
    """A text input that runs editing keys immediately.

    Textual resolves key bindings only after the event has bubbled up. Letters typed later may be
    inserted by then, so a backspace would delete the wrong one.
    """

    def validate_placeholder(self, placeholder: str) -> str:
        """Put the placeholder in parentheses, since not every terminal can show it dimmed."""
        return f"({placeholder})" if placeholder and placeholder[0] != "(" else placeholder

    async def on_key(self, event: Key) -> None:
        if (action := _ACTION_BY_KEY.get(event.key)) is not None:
            event.stop()
            event.prevent_default()
            await self.run_action(action)
