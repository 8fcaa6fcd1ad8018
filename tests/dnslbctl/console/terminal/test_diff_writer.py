"""Sending only what differs leaves the same screen as sending everything."""

from __future__ import annotations

import random
from pathlib import Path

import pytest

from dnslbctl.console.terminal.diff_writer import ShadowScreen
from tests.dnslbctl.console.tmux import Tmux
from tests.programs import require_program

WIDTH, HEIGHT = 80, 24
STYLES = ("", "1", "38;5;188;48;5;16", "1;38;5;188;48;5;16", "7")
PIECES = ("up", "down ", "     ", "─" * 12, "‖ drained", "中文", "e\u0301", "12s", " " * 30)


def frame(rng: random.Random) -> str:
    """Build a frame as Textual writes it: positioned or consecutive lines, then the cursor."""
    row, said = rng.randint(1, HEIGHT - 3), []
    for _ in range(rng.randint(1, 3)):
        placed = not said or rng.random() < 0.7
        said.append(f"\x1b[{row};{rng.randint(1, 20)}H" if placed else "\n")
        for _ in range(rng.randint(1, 5)):
            style = rng.choice(STYLES)
            text = rng.choice(PIECES)[: WIDTH - 70 if placed else None]
            said.append(f"\x1b[{style}m{text}\x1b[0m" if style else text)
        row += 1
    return "".join([*said, f"\x1b[{rng.randint(1, HEIGHT)};1H"])


def cat(directory: Path, name: str, said: str) -> tuple[str, str]:
    """Return what a real terminal shows for this output."""
    path = directory / name
    path.write_text(f"\x1b[?7l{said}\x1b[{HEIGHT - 1};1H")
    terminal = Tmux(directory, "cat", str(path), size=(WIDTH, HEIGHT))
    try:
        return terminal.until_shown("left with 0"), terminal.coloured_screen
    finally:
        terminal.close()


@pytest.mark.parametrize("seed", range(4))
def test_diffed_output_renders_same_screen_as_full_output(tmp_path: Path, seed: int) -> None:
    require_program("tmux")
    rng, painted = random.Random(seed), ShadowScreen((WIDTH, HEIGHT))
    frames = [frame(rng) for _ in range(150)]
    reduced = "".join(map(painted.filter_unchanged, frames))
    assert len(reduced) < len("".join(frames))
    assert cat(tmp_path, "less", reduced) == cat(tmp_path, "all", "".join(frames))


def test_unchanged_content_is_resent_only_after_terminal_change() -> None:
    painted = ShadowScreen((WIDTH, HEIGHT))
    said = "\x1b[3;5H\x1b[1;38;5;9mfor 12s\x1b[0m\x1b[1;1H"
    everything = painted.filter_unchanged(said)
    assert "for 12s" in everything
    assert painted.filter_unchanged(said) == ""
    assert (
        painted.filter_unchanged(said.replace("12s", "13s"))
        == "\x1b[3;10H\x1b[0;1;38;5;9m3\x1b[m\x1b[1;1H"
    )
    painted.is_known = False
    assert painted.filter_unchanged(said) == everything
    assert "for 12s" in painted.filter_unchanged(f"\x1b[?1049h{said}")


def test_drawing_beyond_terminal_size_forces_resend() -> None:
    """It went to the last line or the last column."""
    painted, said = ShadowScreen((WIDTH, HEIGHT)), f"\x1b[{HEIGHT};1H  keys\x1b[1;1H"
    everything = painted.filter_unchanged(said)
    assert painted.filter_unchanged(said) == ""
    for beyond in (f"\x1b[{HEIGHT + 9};1H--", f"\x1b[3;1H{'-' * (WIDTH + 1)}"):
        painted.filter_unchanged(beyond)
        assert painted.filter_unchanged(said) == everything


@pytest.mark.parametrize("odd", ["\x1b]8;;https://example.org\x07", "\x1bP1$r\x1b\\", "\t"])
def test_output_with_unknown_sequence_is_passed_through(odd: str) -> None:
    painted, said = ShadowScreen((WIDTH, HEIGHT)), "\x1b[1;1Hup\x1b[1;1H"
    painted.filter_unchanged(said)
    assert painted.filter_unchanged(said + odd) == said + odd
    assert "up" in painted.filter_unchanged(said)
