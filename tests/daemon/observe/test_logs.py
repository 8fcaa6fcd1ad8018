"""Each log record is one line, whatever it contains, and known secrets are redacted."""

import io
import json
import logging
import os
import shlex
from pathlib import Path

import pytest

from dnslb.config.syntax.value_parsing import Secret
from dnslb.daemon.observe.logs import LINE_LENGTH_MAX, set_up_logging

log = logging.getLogger("dnslb.tests")


def capture_logs(
    *, with_debug: bool = False, as_json: bool = False, secrets: tuple[str, ...] = ()
) -> io.StringIO:
    stream = io.StringIO()
    set_up_logging(
        is_debug=with_debug, as_json=as_json, secrets=map(Secret, secrets), stream=stream
    )
    return stream


def test_text_format_has_time_level_message_and_fields() -> None:
    stream = capture_logs()
    log.warning("zone %s is held", "example.org", extra={"fields": {"held": 3, "by": "guard"}})
    timestamp, _, line_body = stream.getvalue().partition(" ")
    assert timestamp.endswith("Z")
    assert len(timestamp) == len("2026-01-31T12:00:00.000Z")
    assert line_body == "warning zone example.org is held held=3 by=guard\n"


def test_user_supplied_text_cannot_forge_log_fields() -> None:
    stream = capture_logs()
    fields = {"reason": 'x by=alice "y"', "by": "kim", "lb": "", "n": 1}
    log.info("drained: x by=alice event=held", extra={"fields": fields})
    log.info("http://192.0.2.1:80/?a=b is down", extra={"fields": {"kind": "a b"}})
    first_line, second_line = (
        line.partition(" info ")[2] for line in stream.getvalue().splitlines()
    )
    assert shlex.split(first_line) == [
        "drained: x by=alice event=held",
        'reason=x by=alice "y"',
        "by=kim",
        "lb=",
        "n=1",
    ]
    assert second_line == 'http://192.0.2.1:80/?a=b is down kind="a b"'


def test_json_format_has_time_level_message_and_fields() -> None:
    stream = capture_logs(as_json=True)
    log.info("a\nb", extra={"fields": {"n": 1, "f": 0.5, "ok": True, "none": None, "x": object}})
    log_record = json.loads(stream.getvalue())
    assert log_record.pop("time").endswith("Z")
    assert log_record == {
        "level": "info",
        "msg": "a\\x0ab",
        "logger": "dnslb.tests",
        "fields": {"n": 1, "f": 0.5, "ok": True, "none": None, "x": "<class 'object'>"},
    }


@pytest.mark.parametrize("as_json", [False, True])
def test_a_record_is_one_line_of_bounded_length(as_json: bool) -> None:
    stream = capture_logs(as_json=as_json)
    log.info("\x1b[31m%s", "x\r\ny" * LINE_LENGTH_MAX, extra={"fields": {"a\nb": "c\u2028d"}})
    assert len(stream.getvalue().splitlines()) == 1
    assert "\x1b" not in stream.getvalue()
    assert len(stream.getvalue()) < 2 * LINE_LENGTH_MAX


@pytest.mark.parametrize("as_json", [False, True])
def test_secrets_are_masked_in_messages_fields_and_tracebacks(as_json: bool) -> None:
    stream = capture_logs(as_json=as_json, secrets=("geheim1", "geheim1-long", "ab"))
    try:
        raise ValueError("geheim1 in an error")
    except ValueError:
        log.exception("geheim1-long %s", "geheim1", extra={"fields": {"geheim1": ["geheim1"]}})
    log.info("a cab")
    assert "geheim1" not in stream.getvalue()
    assert "long" not in stream.getvalue()
    assert "ValueError" in stream.getvalue()
    assert "cab" in stream.getvalue()


@pytest.mark.parametrize("echo", ["made%2Fup%261", "made/up&amp;1", "bWFkZS91cCYx"])
def test_encoded_secret_is_masked(echo: str) -> None:
    stream = capture_logs(secrets=("made/up&1",))
    log.info("rejected %s today", echo)
    assert "rejected *** today" in stream.getvalue()


def test_a_traceback_is_indented() -> None:
    stream = capture_logs()
    try:
        raise ValueError("x")
    except ValueError:
        log.exception("broken")
    first_line, *traceback_lines = stream.getvalue().splitlines()
    assert first_line.endswith("error broken")
    assert traceback_lines
    assert all(line.startswith("    ") for line in traceback_lines)


def test_debug_and_library_info_records_are_hidden_by_default() -> None:
    stream = capture_logs()
    log.debug("no")
    logging.getLogger("httpx").info("no")
    logging.getLogger("httpcore").debug("no")
    logging.getLogger("elsewhere").info("no")
    assert stream.getvalue() == ""
    stream = capture_logs(with_debug=True)
    log.debug("yes")
    logging.getLogger("httpx").info("GET https://me:geheim@example.org")
    assert stream.getvalue().endswith("debug yes\n")


def test_repeated_setup_does_not_duplicate_lines() -> None:
    capture_logs()
    stream = capture_logs()
    log.info("once")
    assert stream.getvalue().count("once") == 1


def test_closed_log_stream_causes_no_error(capsys: pytest.CaptureFixture[str]) -> None:
    stream = capture_logs()
    stream.close()
    log.error("lost")
    assert capsys.readouterr().err == ""


@pytest.mark.parametrize("as_json", [False, True])
def test_journald_gets_priority_prefixes_and_no_timestamps(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, as_json: bool
) -> None:
    with (tmp_path / "journal").open("w") as stream:
        file_stat = os.fstat(stream.fileno())
        monkeypatch.setenv("JOURNAL_STREAM", f"{file_stat.st_dev}:{file_stat.st_ino}")
        set_up_logging(is_debug=True, as_json=as_json, stream=stream)
        try:
            raise ValueError("of no use")
        except ValueError:
            log.exception("it failed")
        log.warning("careful")
        log.debug("a detail")
    lines = (tmp_path / "journal").read_text().splitlines()
    assert {line[:3] for line in lines[:-2]} == {"<3>"}
    if as_json:
        assert [json.loads(line[3:])["msg"] for line in lines] == [
            "it failed",
            "careful",
            "a detail",
        ]
        return
    assert lines[0] == "<3>error it failed"
    assert lines[-3].endswith("ValueError: of no use")
    assert lines[-2:] == ["<4>warning careful", "<7>debug a detail"]


def test_stream_other_than_journal_stream_gets_normal_format(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A unit may send its standard error to a file."""
    monkeypatch.setenv("JOURNAL_STREAM", "8:1234567")
    with (tmp_path / "log").open("w") as stream:
        set_up_logging(stream=stream)
        log.warning("careful")
    assert (tmp_path / "log").read_text().endswith("Z warning careful\n")
