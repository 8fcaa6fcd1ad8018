"""The benchmarks' results, as text or Markdown."""

import sys
from collections.abc import Sequence
from typing import NamedTuple


class Table(NamedTuple):
    title: str
    rows: Sequence[Sequence[str]]
    """The header, followed by the figures."""
    notes: Sequence[str] = ()

    def render(self, *, as_markdown: bool) -> str:
        render_rows = render_markdown_table if as_markdown else render_text_table
        return "\n\n".join([f"{self.title}:", render_rows(self.rows), *self.notes])


def render_text_table(table: Sequence[Sequence[str]]) -> str:
    widths = [max(len(row[column]) for row in table) for column in range(len(table[0]))]
    lines = ("  ".join(map(str.ljust, row, widths, strict=False)).rstrip() for row in table)
    return "\n".join(lines)


def render_markdown_table(table: Sequence[Sequence[str]]) -> str:
    header, *body_rows = ("| " + " | ".join(row) + " |" for row in table)
    return "\n".join([header, "|" + "---|" * len(table[0]), *body_rows]).replace("|  |", "| |")


def print_progress(message: str) -> None:
    print(message, file=sys.stderr, flush=True)
