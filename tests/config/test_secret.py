"""Only `reveal` returns a secret, and no error message contains one."""

import copy
import io
import json
import logging
import pickle
from dataclasses import asdict, dataclass
from pathlib import Path

import pytest

from dnslb.config.syntax.value_parsing import SECRET_BYTES_MAX, Secret, read_secret
from dnslb.daemon.observe.logs import secret_file_of, set_up_logging
from dnslb.errors import InvalidValue

PASSWORD = "hunter2-very-secret"


@dataclass(frozen=True)
class _SecretHolder:
    password: Secret


def test_secret_is_hidden_in_repr_str_and_logs() -> None:
    secret = Secret(PASSWORD)
    renderings = [repr(secret), str(secret), f"{secret}", f"{secret:>40}", f"{secret!r}"]
    renderings += [
        repr(_SecretHolder(secret)),
        str([secret]),
        _make_log_record(secret).getMessage(),
    ]
    assert not [text for text in renderings if PASSWORD in text]
    assert secret.reveal() == PASSWORD


def _make_log_record(secret: Secret) -> logging.LogRecord:
    return logging.LogRecord("dnslb", logging.INFO, "", 0, "password %s", (secret,), None)


def test_secret_cannot_be_copied_or_serialized() -> None:
    secret = Secret(PASSWORD)
    for export in (copy.deepcopy, pickle.dumps, json.dumps, lambda s: asdict(_SecretHolder(s))):
        with pytest.raises(TypeError) as exc_info:
            export(secret)
        assert PASSWORD not in str(exc_info.value)


def test_secrets_compare_by_their_text() -> None:
    assert Secret("a") == Secret("a")
    assert Secret("a") != Secret("b")
    assert Secret("a") != "a"
    assert hash(Secret("a")) == hash(Secret("a"))


def test_literal_secret_is_read_as_is() -> None:
    assert read_secret("s3:cret", {}) == Secret("s3:cret")


@pytest.mark.parametrize(
    "text", [f"{PASSWORD}\n", f"{PASSWORD}\r\n\r\n", f"{PASSWORD}\n  \n", f"\ufeff{PASSWORD}"]
)
def test_line_endings_and_byte_order_marks_are_stripped(tmp_path: Path, text: str) -> None:
    assert read_secret(text, {}) == Secret(PASSWORD)
    assert read_secret("env:PW", {"PW": text}) == Secret(PASSWORD)
    (tmp_path / "pw").write_bytes(text.encode())
    assert read_secret(f"file:{tmp_path}/pw\n", {}) == Secret(PASSWORD)


def test_secret_file_in_utf_16_is_refused(tmp_path: Path) -> None:
    (tmp_path / "pw").write_bytes(PASSWORD.encode("utf-16"))
    with pytest.raises(InvalidValue, match="is not valid UTF-8"):
        read_secret(f"file:{tmp_path}/pw", {})


def test_secret_of_only_a_newline_is_rejected() -> None:
    with pytest.raises(InvalidValue, match="only a line break"):
        read_secret("\n", {})
    with pytest.raises(InvalidValue, match="PW is unset or empty"):
        read_secret("env:PW", {"PW": "\n"})


def test_secret_is_read_from_an_environment_variable() -> None:
    assert read_secret("env:PW", {"PW": PASSWORD}) == Secret(PASSWORD)


@pytest.mark.parametrize("environ", [{}, {"PW": ""}])
def test_unset_environment_variable_is_an_error(environ: dict[str, str]) -> None:
    with pytest.raises(InvalidValue, match="environment variable PW is unset"):
        read_secret("env:PW", environ)


def test_invalid_variable_name_is_not_shown_in_the_error() -> None:
    with pytest.raises(
        InvalidValue, match="expected the name of an environment variable"
    ) as exc_info:
        read_secret(f"env:{PASSWORD}", {})
    assert PASSWORD not in str(exc_info.value)


def test_renew_rereads_the_secret_file(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """All holders of the secret see the new value. An unreadable file changes nothing."""
    path = tmp_path / "pw"
    path.write_text("the first one")
    secret = read_secret(f"file:{path}", {})
    secret_file = secret_file_of(secret)
    assert secret_file is not None
    for content in ("the first one\n", "", None):
        path.unlink() if content is None else path.write_text(content)
        assert not secret_file.renew()
    path.write_text(PASSWORD)
    assert secret_file.renew()
    assert secret.reveal() == PASSWORD
    stream = io.StringIO()
    set_up_logging(stream=stream)
    logging.getLogger("dnslb").warning("the service repeats %s", PASSWORD)
    assert stream.getvalue().endswith("the service repeats ***\n")
    assert secret_file_of(Secret("a text")) is None


@pytest.mark.parametrize("line_ending", ["", "\n", "\r\n"])
def test_secret_is_read_from_a_file(tmp_path: Path, line_ending: str) -> None:
    (tmp_path / "pw").write_bytes(f"{PASSWORD} {line_ending}".encode())
    assert read_secret(f"file:{tmp_path}/pw", {}) == Secret(f"{PASSWORD} ")


def test_url_after_the_file_prefix_is_not_quoted() -> None:
    with pytest.raises(InvalidValue, match="a URL instead of a path") as exc_info:
        read_secret(f"file:https://hooks.example.org/{PASSWORD}", {})
    assert PASSWORD not in str(exc_info.value)


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (None, "cannot read the secret file .*no such file or directory"),
        (b"", "is empty"),
        (b"\n", "is empty"),
        (b"\xff" + PASSWORD.encode(), "is not valid UTF-8"),
        (b"x" * (SECRET_BYTES_MAX + 1), "is larger than 65536 bytes"),
    ],
)
def test_unusable_secret_file_is_an_error_that_hides_its_content(
    tmp_path: Path, content: bytes | None, message: str
) -> None:
    path = tmp_path / "pw"
    if content is not None:
        path.write_bytes(content)
    with pytest.raises(InvalidValue, match=message) as exc_info:
        read_secret(f"file:{path}", {})
    assert str(path) in str(exc_info.value)
    assert PASSWORD not in repr(exc_info.value)
    # A traceback of the cause would show the bytes.
    assert exc_info.value.__cause__ is None


def test_file_name_with_nul_byte_is_rejected() -> None:
    with pytest.raises(InvalidValue, match="invalid file name"):
        read_secret("file:a\0b", {})
