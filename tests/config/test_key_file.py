"""The TSIG key file is read with the configuration, and loose permissions are reported."""

import json
from collections.abc import Callable
from pathlib import Path

import pytest

from dnslb.cli.check.main import run
from dnslb.config.syntax.errors import ConfigProblems
from dnslb.daemon.reload import differences_needing_restart
from tests.config.loading import ConfigLoader

SECRET = "c2VjcmV0LW9mLXRoaXJ0eS10d28tY2hhcmFjdGVycw=="
KEY_FILE_TEXT = f'key "dnslb-key" {{\n\talgorithm hmac-sha256;\n\tsecret "{SECRET}";\n}};\n'
BIND_TOML = 'provider = "bind"\nowner-id = "o"\nbind-server = "127.0.0.1"\nbind-key-file = "{}"\n'
AUTODNS_TOML = (
    'provider = "autodns"\nowner-id = "o"\nautodns-username = "u"\nautodns-password = "{}"\n'
)


@pytest.fixture
def write_key_file(tmp_path: Path) -> Callable[[str, int], Path]:
    def write_key_file(text: str, mode: int = 0o600) -> Path:
        path = tmp_path / "tsig.key"
        path.write_text(text)
        path.chmod(mode)
        return path

    return write_key_file


type KeyFileWriter = Callable[..., Path]


def test_the_key_is_read_with_the_configuration(
    loader: ConfigLoader, write_key_file: KeyFileWriter
) -> None:
    config = loader.load(BIND_TOML.format(write_key_file(KEY_FILE_TEXT)))
    assert config.bind is not None
    assert (config.bind.key.name, config.bind.key.algorithm) == ("dnslb-key", "hmac-sha256")
    assert SECRET in {secret.reveal() for secret in config.secrets}
    assert SECRET not in repr(config)
    assert not [w for w in config.warnings if "bind-key-file" in w]


def test_key_file_saved_on_windows_is_read(
    loader: ConfigLoader, write_key_file: KeyFileWriter
) -> None:
    path = write_key_file("")
    path.write_bytes(KEY_FILE_TEXT.replace("\n", "\r\n").encode("utf-8-sig"))
    config = loader.load(BIND_TOML.format(path))
    assert config.bind is not None
    assert SECRET in {secret.reveal() for secret in config.secrets}


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "is not a TSIG key file (expected 'key NAME { ... };')"),
        (KEY_FILE_TEXT.replace("hmac-sha256", "hmac-md5"), "unsupported algorithm 'hmac-md5'"),
        (KEY_FILE_TEXT.replace(SECRET, f"{SECRET}?"), "is not base64"),
    ],
)
def test_invalid_key_is_reported_with_its_configuration_line(
    loader: ConfigLoader,
    write_key_file: KeyFileWriter,
    capsys: pytest.CaptureFixture[str],
    text: str,
    message: str,
) -> None:
    (problem,) = loader.problems(BIND_TOML.format(write_key_file(text)))
    assert problem.startswith("dnslb.toml:4: bind-key-file: tsig.key is ")
    assert message in problem
    argv = ["-cfg", str(loader.file), "-election=singleton", "--json", "--offline"]
    assert run(argv, {}) == 1
    output = capsys.readouterr().out
    assert message in json.loads(output)["errors"][0]["sentence"]
    assert SECRET not in output + problem


def test_missing_key_file_is_reported_with_its_configuration_line(
    loader: ConfigLoader, tmp_path: Path
) -> None:
    (problem,) = loader.problems(BIND_TOML.format(tmp_path / "none"))
    assert problem.startswith("dnslb.toml:4: bind-key-file: cannot read none (")


def test_world_readable_key_file_gives_a_warning(
    loader: ConfigLoader, write_key_file: KeyFileWriter
) -> None:
    def warnings_for(mode: int) -> list[str]:
        warnings = loader.warnings(BIND_TOML.format(write_key_file(KEY_FILE_TEXT, mode)))
        return [text for text in warnings if "bind-key-file" in text]

    (warning,) = warnings_for(0o644)
    assert warning.startswith("dnslb.toml:4: bind-key-file: ")
    assert "holds a secret but is world-readable" in warning
    assert warnings_for(0o640) == []


@pytest.mark.parametrize("name", ["etcd-key", "healthd-key", "raft-key"])
def test_world_readable_private_key_gives_a_warning(
    loader: ConfigLoader, write_key_file: KeyFileWriter, name: str
) -> None:
    def has_warning(mode: int) -> bool:
        try:
            warnings = loader.load(f'{name} = "{write_key_file("x", mode)}"').warnings
        except ConfigProblems as error:  # it wants its certificate
            warnings = error.warnings
        return any(f"{name}: " in text and "is world-readable" in text for text in warnings)

    assert has_warning(0o644)
    assert not has_warning(0o640)


def test_world_readable_password_gives_a_warning(
    loader: ConfigLoader, write_key_file: KeyFileWriter
) -> None:
    def warnings_for(password: str, mode: int = 0o600) -> list[str]:
        loader.file.touch()
        loader.file.chmod(mode)
        warnings = loader.warnings(AUTODNS_TOML.format(password), environ={"PW": "geheim-1"})
        assert "geheim" not in "".join(warnings)
        return [text for text in warnings if "autodns-password" in text]

    file_reference = f"file:{write_key_file('geheim-2', 0o604)}"
    assert "'tsig.key' holds a secret but is world-readable" in warnings_for(file_reference)[0]
    write_key_file("geheim-2", 0o600)
    assert warnings_for(file_reference) == []
    assert warnings_for("env:PW", 0o644) == []
    assert "the configuration file is world-readable" in warnings_for("geheim-3", 0o644)[0]
    assert warnings_for("geheim-3") == []


@pytest.mark.parametrize(
    ("url", "is_valid"),
    [
        ("http://127.0.0.1:8080/v1", True),
        ("http://[::1]/v1", True),
        ("https://api.demo.autodns.com/v1", True),
        ("http://api.demo.autodns.com/v1", False),
    ],
)
def test_a_password_goes_over_tls_or_loopback(
    loader: ConfigLoader, url: str, is_valid: bool
) -> None:
    problems = loader.problems(
        AUTODNS_TOML.format("env:PW") + f'autodns-url = "{url}"', environ={"PW": "x"}
    )
    prefix = f"dnslb.toml:5: autodns-url: {url} would receive the password unencrypted"
    assert [text.startswith(prefix) for text in problems] == ([] if is_valid else [True])


def test_a_new_key_needs_no_restart(loader: ConfigLoader, write_key_file: KeyFileWriter) -> None:
    toml = BIND_TOML.format(write_key_file(KEY_FILE_TEXT))
    old_config = loader.load(toml)
    write_key_file(KEY_FILE_TEXT.replace("dnslb-key", "other-key"))
    new_config = loader.load(toml)
    assert differences_needing_restart(old_config, new_config) == {}
    assert (
        old_config.destination_after_reload(new_config)
        == new_config.destination_digest
        != old_config.destination_digest
    )
