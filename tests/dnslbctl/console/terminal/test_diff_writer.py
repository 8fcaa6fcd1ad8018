"""Sending only what differs leaves the same screen as sending everything."""

import random
from pathlib import Path

import pytest

from dnslbctl.console.terminal.diff_writer import ShadowScreen
from tests.dnslbctl.console.tmux import Tmux
from tests.programs import require_program

WIDTH, HEIGHT = 80, 24
SGR_STYLES = ("", "1", "38;5;188;48;5;16", "1;38;5;188;48;5;16", "7")
TEXT_FRAGMENTS = ("up", "down ", "     ", "─" * 12, "‖ drained", "中文", "e\u0301", "12s", " " * 30)


def random_frame(rng: random.Random) -> str:
    """Build a frame as Textual writes it: positioned or consecutive lines, then the cursor."""
    row, chunks = rng.randint(1, HEIGHT - 3), []
    for _ in range(rng.randint(1, 3)):
        is_positioned = not chunks or rng.random() < 0.7
        chunks.append(f"\x1b[{row};{rng.randint(1, 20)}H" if is_positioned else "\n")
        for _ in range(rng.randint(1, 5)):
            style = rng.choice(SGR_STYLES)
            text = rng.choice(TEXT_FRAGMENTS)[: WIDTH - 70 if is_positioned else None]
            chunks.append(f"\x1b[{style}m{text}\x1b[0m" if style else text)
        row += 1
    return "".join([*chunks, f"\x1b[{rng.randint(1, HEIGHT)};1H"])


def render_in_tmux(directory: Path, name: str, output: str) -> tuple[str, str]:
    """Return what a real terminal shows for this output."""
    path = directory / name
    path.write_text(f"\x1b[?7l{output}\x1b[{HEIGHT - 1};1H")
    tmux = Tmux(directory, "cat", str(path), size=(WIDTH, HEIGHT))
    try:
        return tmux.wait_text("left with 0"), tmux.coloured_screen
    finally:
        tmux.close()


@pytest.mark.parametrize("seed", range(4))
def test_diffed_output_renders_same_screen_as_full_output(tmp_path: Path, seed: int) -> None:
    require_program("tmux")
    rng, screen = random.Random(seed), ShadowScreen((WIDTH, HEIGHT))
    frames = [random_frame(rng) for _ in range(150)]
    diffed_output = "".join(map(screen.filter_unchanged, frames))
    assert len(diffed_output) < len("".join(frames))
    assert render_in_tmux(tmp_path, "less", diffed_output) == render_in_tmux(
        tmp_path, "all", "".join(frames)
    )


def test_unchanged_content_is_resent_only_after_terminal_change() -> None:
    screen = ShadowScreen((WIDTH, HEIGHT))
    output = "\x1b[3;5H\x1b[1;38;5;9mfor 12s\x1b[0m\x1b[1;1H"
    full_output = screen.filter_unchanged(output)
    assert "for 12s" in full_output
    assert screen.filter_unchanged(output) == ""
    assert (
        screen.filter_unchanged(output.replace("12s", "13s"))
        == "\x1b[3;10H\x1b[0;1;38;5;9m3\x1b[m\x1b[1;1H"
    )
    screen.is_in_sync = False
    assert screen.filter_unchanged(output) == full_output
    assert "for 12s" in screen.filter_unchanged(f"\x1b[?1049h{output}")


def test_drawing_beyond_terminal_size_forces_resend() -> None:
    """It went to the last line or the last column."""
    screen, output = ShadowScreen((WIDTH, HEIGHT)), f"\x1b[{HEIGHT};1H  keys\x1b[1;1H"
    full_output = screen.filter_unchanged(output)
    assert screen.filter_unchanged(output) == ""
    for off_screen_output in (f"\x1b[{HEIGHT + 9};1H--", f"\x1b[3;1H{'-' * (WIDTH + 1)}"):
        screen.filter_unchanged(off_screen_output)
        assert screen.filter_unchanged(output) == full_output


@pytest.mark.parametrize(
    "unknown_sequence", ["\x1b]8;;https://example.org\x07", "\x1bP1$r\x1b\\", "\t"]
)
def test_output_with_unknown_sequence_is_passed_through(unknown_sequence: str) -> None:
    screen, output = ShadowScreen((WIDTH, HEIGHT)), "\x1b[1;1Hup\x1b[1;1H"
    screen.filter_unchanged(output)
    assert screen.filter_unchanged(output + unknown_sequence) == output + unknown_sequence
    assert "up" in screen.filter_unchanged(output)
