"""Text layout: widths, symbols, durations, and the removal of terminal control characters."""

import re

import pytest
from hypothesis import given, strategies as st

from dnslb.api.text import without_joiners
from dnslbctl.text.output import (
    Terminal,
    address_list,
    age_of,
    clock,
    count,
    display_width,
    duration_text,
    format_expiry,
    format_ms,
    paragraph,
    sanitize,
    table,
    wrap,
)

type Cell = str | tuple[str, str]
PIPED_TERMINAL = Terminal(width=None, colour=False, unicode=True)
TIMESTAMP = "2026-01-01T00:00:00Z"
ANY_TEXT = st.text()


def make_terminal(
    width: int | None = 80, use_colour: bool = False, use_unicode: bool = True
) -> Terminal:
    return Terminal(width=width, colour=use_colour, unicode=use_unicode)


@pytest.mark.slow
@given(ANY_TEXT)
def test_plain_removes_all_control_characters(text: str) -> None:
    sanitized_text = sanitize(text)
    assert without_joiners(sanitized_text).isprintable()
    if text.isprintable():
        assert sanitized_text == text


@pytest.mark.parametrize(
    ("text", "escaped_text"),
    [
        ("\x1b[2J", "\\x1b[2J"),
        ("a\nb", "a\\x0ab"),
        ("\u202eexe.txt", "\\u202eexe.txt"),
        ("\x9b31m", "\\x9b31m"),
        ("ü – 日本", "ü – 日本"),
        ("می\u200cروم 👩\u200d🔧", "می\u200cروم 👩\u200d🔧"),
        (None, "None"),
    ],
)
def test_control_characters_are_shown_escaped(text: object, escaped_text: str) -> None:
    assert sanitize(text) == escaped_text


@pytest.mark.parametrize(
    ("seconds", "text"),
    [
        *[(None, "never"), (-1, "0.0s"), (0.04, "0.0s"), (9.94, "9.9s"), (10, "10s")],
        *[(59.9, "59s"), (60, "1m00s"), (252, "4m12s"), (3599, "59m59s"), (3600, "1h00m")],
        *[(11_040, "3h04m"), (86_399, "23h59m"), (86_400, "1d00h"), (10**7, "115d17h")],
    ],
)
def test_durations_are_formatted_compactly(seconds: float | None, text: str) -> None:
    assert duration_text(seconds) == text


@pytest.mark.parametrize(
    ("seconds", "text"),
    [(None, ""), (0.0, "0.0 ms"), (0.00042, "0.4 ms"), (0.00996, "10 ms"), (1.25, "1250 ms")],
)
def test_latency_is_formatted_in_milliseconds(seconds: float | None, text: str) -> None:
    assert format_ms(seconds) == text


def test_ages_expiry_and_clock_times_are_formatted() -> None:
    assert age_of("2025-12-31T23:56:00Z", TIMESTAMP) == "4m00s"
    assert age_of(None, TIMESTAMP) == "-"
    assert format_expiry("2026-01-01T01:20:00Z", TIMESTAMP) == "expires in 1h20m"
    assert format_expiry(None, TIMESTAMP) == "no expiry"
    assert format_expiry("2025-12-31T00:00:00Z", TIMESTAMP) == "expired, not yet lifted"
    assert clock("2026-01-01T03:12:07.250Z", TIMESTAMP) == "03:12:07Z"
    assert clock("2025-12-31T03:12:07Z", TIMESTAMP) == "2025-12-31 03:12:07Z"


def test_counts_and_address_lists_are_formatted() -> None:
    assert count(1, "endpoint") == "1 endpoint"
    assert count(12_345, "address", "addresses") == "12,345 addresses"
    assert address_list(None) == "unknown"
    assert address_list([]) == "none"
    assert address_list(["192.0.2.1", "192.0.2.2"]) == "192.0.2.1, 192.0.2.2"


@pytest.mark.slow
@given(st.text(st.characters(exclude_categories=("Cc", "Cs", "Cf"))), st.integers(1, 50))
def test_wrapped_lines_fit_or_are_one_word(text: str, width: int) -> None:
    lines = wrap(text, width)
    assert " ".join(lines).split() == text.split()
    assert all(display_width(line) <= width or len(line.split()) == 1 for line in lines)


def test_cell_width_accounts_for_wide_and_combining_characters() -> None:
    assert display_width("abc") == 3
    assert display_width("日本") == 4
    assert display_width("e\u0301") == 1


CELL_TEXT_STRATEGY = st.text("ab c日\x1b", max_size=12)


@pytest.mark.slow
@given(
    st.lists(
        st.tuples(CELL_TEXT_STRATEGY, CELL_TEXT_STRATEGY, st.text("ab c", max_size=80)), min_size=1
    ),
    st.integers(60),
)
def test_a_table_is_aligned_and_fits(rows: list[tuple[str, str, str]], width: int) -> None:
    lines = table(("ONE", "TWO", "PROSE"), rows, make_terminal(width))
    assert all(display_width(line) <= width for line in lines if " " in line.strip())
    first_column = [sanitize(row[0]) for row in rows]
    column_offset = max(map(display_width, [*first_column, "ONE"])) + 2
    assert lines[0][:3] == "ONE"
    assert lines[0].index("TWO") == column_offset
    assert all(without_joiners(line).isprintable() for line in lines)


def test_long_last_column_moves_below_the_row_on_narrow_terminals() -> None:
    rows = [("tcp://192.0.2.1:80", "3 of 3 agents say down, since the connection is refused")]
    assert table(("ENDPOINT", "WHY"), rows, make_terminal(40)) == [
        "ENDPOINT",
        "tcp://192.0.2.1:80",
        "    3 of 3 agents say down, since the",
        "    connection is refused",
    ]
    assert table(("ENDPOINT", "WHY"), rows, make_terminal(60)) == [
        "ENDPOINT            WHY",
        "tcp://192.0.2.1:80  3 of 3 agents say down, since the",
        "                    connection is refused",
    ]
    narrow_table = table(("NAME", "WHEN"), [("a" * 10, "now"), ("b", "")], make_terminal(18))
    assert narrow_table == ["NAME        WHEN", "aaaaaaaaaa  now", "b"], (
        "beside the others, as it has room there"
    )


def test_lines_are_not_wrapped_for_a_pipe() -> None:
    long_text = "word " * 100
    assert len(table(("A", "B"), [("x", long_text)], PIPED_TERMINAL)) == 2
    assert len(paragraph(long_text, PIPED_TERMINAL, 4)) == 1


def test_colour_is_disabled_by_no_color_dumb_terminal_or_pipe() -> None:
    assert make_terminal(use_colour=True).paint("x", "bad") == "\x1b[1;31mx\x1b[0m"
    assert make_terminal().paint("x", "bad") == "x"
    assert table(("A",), [(("x", "bad"),)], make_terminal()) == ["A", "x"]
    for environ in ({"NO_COLOR": "1"}, {"TERM": "dumb"}):
        assert not Terminal.detect(environ, width=80, encoding="utf-8").has_colour
    assert Terminal.detect({"TERM": "xterm"}, width=80, encoding="utf-8").has_colour
    assert not Terminal.detect({"TERM": "xterm"}, width=None, encoding="utf-8").has_colour


def test_colour_changes_no_widths() -> None:
    rows: list[tuple[Cell, Cell]] = [(("x", "bad"), "prose"), ("longer", "prose")]
    plain_lines = table(("A", "B"), rows, make_terminal())
    coloured_lines = table(("A", "B"), rows, make_terminal(use_colour=True))
    assert [re.sub(r"\x1b\[[0-9;]*m", "", line) for line in coloured_lines] == plain_lines


def test_status_marks_fall_back_to_ascii() -> None:
    coerced_locale_env = {"LANG": "C", "LC_CTYPE": "C.UTF-8"}  # the second one is Python's
    for environ, encoding in (
        ({"DNSLB_ASCII": "1"}, "utf-8"),
        (coerced_locale_env, "utf-8"),
        ({}, "latin-1"),
        ({}, None),
    ):
        detected_terminal = Terminal.detect(environ, width=80, encoding=encoding)
        assert all(
            detected_terminal.symbol(name).isascii()
            for name in ("good", "bad", "warn", "to", "dot")
        )
    for environ in ({}, {"LANG": "C", "LC_ALL": "C.UTF-8"}):
        assert Terminal.detect(environ, width=80, encoding="UTF-8").symbol("good") == "✓"
