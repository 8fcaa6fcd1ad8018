"""Extracts the code blocks from a page of the manual."""

from tests.repository import ROOT


def code_blocks(page: str, language: str) -> list[str]:
    """Return the page's code blocks in this language."""
    code_blocks: list[str] = []
    lines: list[str] | None = None
    block_language = ""
    for line in (ROOT / page).read_text().splitlines():
        if not line.startswith("```"):
            if lines is not None:
                lines.append(line)
        elif lines is None:
            block_language, lines = line.removeprefix("```"), []
        else:
            if block_language == language:
                code_blocks.append("\n".join(lines) + "\n")
            lines = None
    return code_blocks
