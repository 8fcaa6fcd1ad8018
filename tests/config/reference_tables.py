"""Renders the tables of settings in `docs/reference/configuration.md`."""

from collections.abc import Iterable
from typing import Any

from dnslb.config.reference import KeyRow, default_note, default_text, flag_sections
from dnslb.config.syntax.arguments import format_flag
from dnslb.config.syntax.flag_types import SWITCH, Flag

_PROVIDER_TITLE = "With --provider"


def render_flag_tables() -> str:
    """Render the flags as Markdown tables: one per section, but one for all providers."""
    rows_by_title: dict[str, list[str]] = {}
    for title, flags in flag_sections():
        table_title = _PROVIDER_TITLE if title.startswith(_PROVIDER_TITLE) else title
        rows = rows_by_title.setdefault(table_title, [])
        rows += [_render_flag_row(flag, title) for flag in flags]
    lines = []
    for title, rows in rows_by_title.items():
        lines += [f"### {title}", ""]
        if title == _PROVIDER_TITLE:
            lines += ["Each of these flags applies to the provider whose name it starts with.", ""]
        lines += ["| flag | meaning |", "|---|---|", *rows, ""]
    return "\n".join(lines)


def _render_flag_row(flag: Flag[Any], section_title: str) -> str:
    usage = _escape_cell(f"{format_flag(flag.name)} {flag.kind.placeholder}".strip())
    note = f" (key `{flag.key}`)" if flag.key not in ("", flag.name) else ""
    # The page states once that switches are off by default.
    is_off = flag.kind is SWITCH and default_text(flag) == "off"
    meaning = _escape_cell(flag.help + ("" if is_off else default_note(flag)))
    # The table's title, or the provider in the flag's name, already states the condition.
    meaning = meaning.replace(
        f"(required with {section_title.rsplit(maxsplit=1)[-1]})", "(required)"
    )
    return f"| `{usage}`{note} | {meaning}{'; *reloadable*' if flag.live else ''} |"


def render_key_table(rows: Iterable[KeyRow]) -> str:
    """Render the keys of a table as a Markdown table."""
    lines = ["| key | value | default | meaning |", "|---|---|---|---|"]
    lines += (
        f"| `{row.key}` | {_escape_cell(row.values)} | {row.default} | {row.meaning} |"
        for row in rows
    )
    return "\n".join(lines) + "\n"


def _escape_cell(text: str) -> str:
    return text.replace("|", "\\|")
