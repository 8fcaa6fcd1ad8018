"""Parsing of key files from tsig-keygen, intact and with editing errors."""

import base64
import subprocess
from pathlib import Path

import pytest

from dnslb.errors import ConfigError
from dnslb.providers.bind.primary_server import (
    KEY_FILE_BYTES_MAX,
    TsigKey,
    load_key,
    parse_key,
)
from tests.programs import require_program

SECRET = base64.b64encode(b"nobody may see this").decode()
BIND_KEY_TEXT = f"""key "dnslb-key." {{
\talgorithm hmac-sha256;
\tsecret "{SECRET}";
}};
"""


def test_key_is_read_as_tsig_keygen_writes_it() -> None:
    assert parse_key(BIND_KEY_TEXT) == TsigKey("dnslb-key", "hmac-sha256", b"nobody may see this")


@pytest.mark.parametrize("algorithm", ["hmac-sha256", "hmac-sha384", "hmac-sha512"])
def test_real_tsig_keygen_is_understood(algorithm: str, tmp_path: Path) -> None:
    program = require_program("tsig-keygen")
    key_file = tmp_path / "tsig.key"
    command = [program, "-a", algorithm, "DNSLB-key."]
    key_file.write_bytes(subprocess.run(command, check=True, capture_output=True).stdout)
    key = load_key(key_file)
    assert (key.name, key.algorithm) == ("dnslb-key", algorithm)
    assert len(key.secret) >= 32


def test_comments_and_the_order_of_statements_do_not_matter() -> None:
    text = f"""// one
    # two
    /* three "
    */ key dnslb-key {{ secret "{SECRET}"; // four
      algorithm "hmac-sha512"; }} ;
    """
    assert parse_key(text) == TsigKey("dnslb-key", "hmac-sha512", b"nobody may see this")


def test_key_may_be_between_other_statements() -> None:
    policy = "update-policy {\n\tgrant dnslb-key zonesub ANY;\n};\n"
    options = 'options { default-key "dnslb-key"; };\n'
    assert parse_key(options + BIND_KEY_TEXT + policy) == parse_key(BIND_KEY_TEXT)


def test_slashes_within_a_secret_are_no_comment() -> None:
    secret = base64.b64encode(b"\xff\xff\xff\xff\xff\xff").decode()
    assert "//" in secret
    assert parse_key(BIND_KEY_TEXT.replace(SECRET, secret)).secret == b"\xff" * 6


@pytest.mark.parametrize(
    ("old_text", "new_text", "expected_error"),
    [
        (BIND_KEY_TEXT, "", "expected 'key NAME"),
        ("key ", "zone ", "expected 'key NAME"),
        ("};", "}", "does not end in '};'"),
        (f'secret "{SECRET}";', "", "no algorithm or no secret"),
        ("algorithm hmac-sha256;", "", "no algorithm or no secret"),
        ("hmac-sha256", "hmac-md5", "supported: hmac-sha256, hmac-sha384, hmac-sha512"),
        ("hmac-sha256", "hmac-sha1", "supported: hmac-sha256"),
        (SECRET, SECRET[:-3] + "!", "is not base64"),
        (SECRET, "", "is empty"),
        (f'{SECRET}"', SECRET, "unclosed quotation mark"),
        ("dnslb-key.", "dnslb key.", "is not a valid DNS name"),
        ("algorithm", "algorhythm", "exactly one key"),
        (BIND_KEY_TEXT, BIND_KEY_TEXT + BIND_KEY_TEXT, "exactly one key"),
        ("algorithm", "algorithm hmac-sha256; algorithm", "exactly one key"),
    ],
)
def test_malformed_key_error_names_the_file_but_not_the_secret(
    old_text: str, new_text: str, expected_error: str, tmp_path: Path
) -> None:
    key_file = tmp_path / "tsig.key"
    key_file.write_text(BIND_KEY_TEXT.replace(old_text, new_text))
    with pytest.raises(ConfigError) as exc_info:
        load_key(key_file)
    message = str(exc_info.value)
    assert expected_error in message
    assert str(key_file) in message
    assert "\n" not in message
    assert SECRET[:8] not in message
    chained_error: BaseException | None = exc_info.value
    while chained_error is not None:
        assert SECRET[:8] not in str(chained_error)
        chained_error = chained_error.__cause__


def test_missing_or_unusable_key_file_is_a_config_error(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="no such file"):
        load_key(tmp_path / "missing")
    with pytest.raises(ConfigError, match="directory"):
        load_key(tmp_path)
    large_file, binary_file = tmp_path / "large", tmp_path / "binary"
    large_file.write_bytes(b" " * (KEY_FILE_BYTES_MAX + 1))
    with pytest.raises(ConfigError, match="larger than"):
        load_key(large_file)
    binary_file.write_bytes(b"\xff\x01")
    with pytest.raises(ConfigError, match="expected 'key NAME"):
        load_key(binary_file)
    binary_file.write_bytes(BIND_KEY_TEXT.encode("utf-16"))
    with pytest.raises(ConfigError, match="save it as UTF-8"):
        load_key(binary_file)


def test_comments_may_be_in_any_encoding(tmp_path: Path) -> None:
    key_file = tmp_path / "tsig.key"
    key_file.write_bytes(f"# der Schl\xfcssel\n{BIND_KEY_TEXT}".encode("latin-1"))
    assert load_key(key_file).name == "dnslb-key"


def test_secret_is_in_no_repr() -> None:
    assert "nobody" not in repr(parse_key(BIND_KEY_TEXT))


KNOT_KEY_TEXT = f"""\
server:
    listen: 127.0.0.1@53
key:
  # of dnslb
  - id: DNSLB-key.
    algorithm: hmac-sha512
    secret: "{SECRET}"

acl:
  - id: dnslb
    key: dnslb-key
    action: [update, transfer]
"""


def test_key_in_knot_format_is_loaded(tmp_path: Path) -> None:
    path = tmp_path / "knot.conf"
    path.write_text(KNOT_KEY_TEXT)
    assert load_key(path) == TsigKey("dnslb-key", "hmac-sha512", b"nobody may see this")


@pytest.mark.parametrize(
    ("old_text", "new_text", "message"),
    [
        ("acl:", "key:\n  - id: other\nacl:", "expected exactly one key"),
        ("    algorithm: hmac-sha512\n", "", "expected exactly one key"),
        (SECRET, f"{SECRET}?", "is not base64"),
    ],
)
def test_invalid_knot_key_is_rejected_without_showing_the_secret(
    tmp_path: Path, old_text: str, new_text: str, message: str
) -> None:
    path = tmp_path / "knot.conf"
    path.write_text(KNOT_KEY_TEXT.replace(old_text, new_text))
    with pytest.raises(ConfigError, match=message) as exc_info:
        load_key(path)
    assert SECRET not in str(exc_info.value)
