"""A URL in ``notify.command`` appears in no message."""

import pytest

from dnslb.config.host_requirements import host_requirements
from dnslb.config.load import load_config
from dnslb.config.tables.notify import NotifyConfig
from dnslb.daemon.notify.delivery import Sender
from dnslb.errors import ConfigError
from tests.credentials.files import EVENT

URL = "https://127.0.0.1/s3cret"


def load_with_command(directory, command):
    path = directory / "dnslb.toml"
    path.write_text(f'election = "singleton"\n[notify]\ncommand = "{command}"')
    return load_config(["--config", str(path)], {})


def test_url_instead_of_a_command_is_a_warning_that_omits_it(tmp_path):
    config = load_with_command(tmp_path, URL)
    (warning,) = config.notify.warnings
    assert warning.sentence == "expected a command, found a URL; put it in to or webhook"
    assert config.notify.receiver_description == "the command (a URL)"
    assert host_requirements(config) == []


def test_invalid_command_with_a_url_is_not_quoted(tmp_path):
    with pytest.raises(ConfigError, match="balanced quotes") as raised:
        load_with_command(tmp_path, f"curl '{URL}")
    assert "s3cret" not in str(raised.value)


async def test_url_in_the_arguments_is_masked_in_the_output():
    config = NotifyConfig(command=("sh", "-c", "echo no route for /s3cret; exit 1", URL))
    failure = await Sender(config, config.receivers[0], "one").deliver(EVENT, 0.0)
    assert failure.reason == 'the command sh exited with 1 (output "no route for ***")'
