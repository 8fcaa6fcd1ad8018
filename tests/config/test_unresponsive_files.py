"""A file whose read hangs is reported as a configuration error, within a bounded time."""

import os
from pathlib import Path

import pytest

from dnslb.cli import config_convert as convert
from dnslb.cli.check import main
from dnslb.config import validation
from dnslb.errors import DnslbError
from dnslb.net.system import file_io_timeouts
from tests.config.loading import ConfigLoader

BIND_TOML = 'provider = "bind"\nowner-id = "o"\nbind-server = "127.0.0.1"\n'
TIMEOUT_TEXT = "file access timed out"


@pytest.fixture(autouse=True)
def short_file_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(file_io_timeouts, "FILE_S_MAX", 0.2)


@pytest.fixture
def fifo_path(tmp_path: Path) -> Path:
    os.mkfifo(tmp_path / "pipe")
    return tmp_path / "pipe"


@pytest.mark.parametrize(
    ("toml", "location"),
    [
        (BIND_TOML + 'bind-key-file = "{}"', "bind-key-file"),
        ('etcd = "http://127.0.0.1:2379"\netcd-user = "u"\netcd-password = "file:{}"', "etcd-pass"),
        (
            'provider = "octodns"\noctodns-class = "a.B"\n[octodns]\ntoken = "file:{}"',
            "octodns.tok",
        ),
    ],
)
def test_hanging_referenced_file_is_reported_with_its_location(
    loader: ConfigLoader, fifo_path: Path, toml: str, location: str
) -> None:
    (problem,) = [text for text in loader.problems(toml.format(fifo_path)) if TIMEOUT_TEXT in text]
    assert location in problem


def test_hanging_configuration_file_is_reported(
    fifo_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main.run(["-cfg", str(fifo_path), "-election=singleton", "--offline"], {}) == 1
    assert f"cannot read {fifo_path} ({TIMEOUT_TEXT}" in capsys.readouterr().err
    with pytest.raises(DnslbError, match=TIMEOUT_TEXT):
        convert.run([str(fifo_path)])


def test_many_hanging_paths_share_one_timeout(
    loader: ConfigLoader, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def hang(path: Path) -> str | None:
        return file_io_timeouts.read_file(tmp_path / "pipe", 1).decode()

    os.mkfifo(tmp_path / "pipe")
    monkeypatch.setattr(validation, "_unreadable_reason", hang)
    monkeypatch.setattr(validation, "_directory_problem", hang)
    keys = [
        f"{part}-{file}" for part in ("etcd", "healthd", "raft") for file in ("ca", "crt", "key")
    ]
    toml = "\n".join(f'{key} = "/mnt/{key}"' for key in (*keys, "file-dir"))
    problems = [text for text in loader.problems(toml) if TIMEOUT_TEXT in text]
    assert len(problems) == 10
