"""A line of text to be written, in which keys act in the order in which they came."""

from __future__ import annotations

from textual.binding import Binding
from textual.events import Key
from textual.widgets import Input

_ACTIONS = {
    key: binding.action
    for binding in Input.BINDINGS
    if isinstance(binding, Binding)
    for key in binding.key.split(",")
}


class Entry(Input):
    """Textual looks for what a key is bound to only after nobody wanted the event itself. By then
    letters that came later may be written, and a backspace would delete the wrong one."""

    def validate_placeholder(self, placeholder: str) -> str:
        """In brackets: not every terminal shows that it is paler than what somebody typed."""
        return f"({placeholder})" if placeholder and placeholder[0] != "(" else placeholder

    async def on_key(self, event: Key) -> None:
        if (action := _ACTIONS.get(event.key)) is not None:
            event.stop()
            event.prevent_default()
            await self.run_action(action)
