"""Renders the tables of settings in `docs/reference/configuration.md`."""

import re
from collections.abc import Mapping
from typing import Any

from dnslb.config.reference import default_note, default_text, flag_sections, format_key_default
from dnslb.config.syntax.arguments import format_flag
from dnslb.config.syntax.flag_types import SWITCH, Flag
from dnslb.config.syntax.value_parsing import EXPECTED_DURATION
from dnslb.config.tables.table_keys import (
    DISCOVER_FROM,
    DISCOVER_KEYS,
    LB_KEYS,
)

_WORDY_PREFIX_RE = re.compile(
    rf"(?:{re.escape(EXPECTED_DURATION)},|a whole number|a percentage) from |the path of "
)
"""Words that an error message needs before a range or a path, but a table cell does not."""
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


def render_loadbalancer_table() -> str:
    """Render the load balancer keys as a Markdown table, with the defaults taken from the model."""
    return _render_key_table(
        LB_KEYS,
        "| `endpoints` | a list of endpoints | required unless `endpoints-from` is set | the "
        "servers to check and publish |",
        "| `endpoints-from` | a file, `srv://NAME`, a [`k8s://` URL](#kubernetes-sources), or a "
        "list of them | none | [service discovery sources](../guides/discovery.md) that list "
        "more endpoints |",
    )


def render_discover_table() -> str:
    """Render the keys that only a ``[discover]`` table has as a Markdown table."""
    return _render_key_table(
        DISCOVER_KEYS,
        f"| `{DISCOVER_FROM}` | a file, a `k8s://` URL, or a list of them | required | the sources "
        "that declare names; see below |",
    )


def _render_key_table(flags_by_key: Mapping[str, Flag[Any]], *first_rows: str) -> str:
    lines = ["| key | value | default | meaning |", "|---|---|---|---|", *first_rows]
    for key, flag in flags_by_key.items():
        list_prefix = "a list, each " if flag.kind.split and not flag.kind.is_table else ""
        value_cell = f"{list_prefix}{_escape_cell(_WORDY_PREFIX_RE.sub('', flag.kind.expected))}"
        lines.append(f"| `{key}` | {value_cell} | {format_key_default(flag)} | {flag.help} |")
    return "\n".join(lines) + "\n"


def _escape_cell(text: str) -> str:
    return text.replace("|", "\\|")
