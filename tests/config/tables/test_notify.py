"""Each error in the [notify] table is reported with its location, and without secrets."""

import os

import pytest

from tests.config.loading import ConfigLoader

KEY = "MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"
URL = "expected a URL such as https://host/path"


@pytest.mark.parametrize(
    ("table_toml", "expected_problem"),
    [
        ("notify = 1", "dnslb.toml:1: notify: expected a table [notify], found 1"),
        (
            "[notify]",
            (
                "dnslb.toml:1: notify: no destination is configured; set to, command, "
                "webhook or heartbeat"
            ),
        ),
        (
            '[notify]\ncommand = "a"\nwebhook = "https://a"',
            (
                "dnslb.toml:1: notify: command and webhook are both set; keep only one of them, or "
                "move the command into the list: to = [{ command = ... }]"
            ),
        ),
        (
            '[notify]\ncomand = "a"',
            "dnslb.toml:2: notify.comand: unknown key; did you mean command?",
        ),
        (
            '[notify]\ncommand = "a \'b"',
            ('dnslb.toml:2: notify.command: expected a command and its arguments, found "a \'b"'),
        ),
        ('[notify]\nwebhook = "https://kim:s3cret@"', f"dnslb.toml:2: notify.webhook: {URL}"),
        ('[notify]\nwebhook = "https://[s3cret"', f"dnslb.toml:2: notify.webhook: {URL}"),
        ('[notify]\nheartbeat = "https://a:s3cret/"', f"dnslb.toml:2: notify.heartbeat: {URL}"),
        ('[notify]\nwebhook = "hooks.example.org/s3cret"', f"dnslb.toml:2: notify.webhook: {URL}"),
        ('[notify]\nwebhook = "https://a/s3 cret?x"', f"dnslb.toml:2: notify.webhook: {URL}"),
        (
            '[notify]\nwebhook = "https://a"\nwebhook-secret = "s3cret"',
            (
                "dnslb.toml:3: notify.webhook-secret: expected 24 to 64 bytes in base64; "
                "generate a key with `openssl rand -base64 32`"
            ),
        ),
    ],
)
def test_invalid_setting_is_reported_without_secrets(
    loader: ConfigLoader, table_toml: str, expected_problem: str
) -> None:
    problems = loader.problems(table_toml)
    assert expected_problem in problems
    assert not any("s3cret" in text for text in problems)


def test_header_error_does_not_show_its_value(loader: ConfigLoader) -> None:
    toml_prefix = '[notify]\nwebhook = "https://a"\nwebhook-headers = '
    for headers_toml, message in (
        (
            '{ Authorization = "Bearer s3cret" }',
            "the Authorization header must not be written in plain text; use env:NAME",
        ),
        ('{ "X Y" = "s3cret" }', "'X Y' is not a valid header name"),
        ('{ Authorization = "env:TOKEN" }', "must be printable ASCII"),
    ):
        problems = loader.problems(toml_prefix + headers_toml, environ={"TOKEN": "s3cret\x01"})
        assert any(
            "notify.webhook-headers: " in problem and message in problem for problem in problems
        )
        assert not any("s3cret" in problem for problem in problems)


@pytest.mark.parametrize(
    "url",
    [
        "https://kim:p%40ss@a.example.org:8443",
        "https://a.example.org/1@2/IncomingWebhook/3",
        "https://a.example.org?status=up&msg=OK&ping=",
    ],
)
def test_typical_webhook_urls_are_accepted(loader: ConfigLoader, url: str) -> None:
    config = loader.load(f'[notify]\nwebhook = "{url}"\nheartbeat = "{url}"')
    assert config.notify is not None
    host = "a.example.org:8443" if ":8443" in url else "a.example.org"
    assert config.notify.receiver_description == f"the webhook at {host}"
    assert config.notify.heartbeat_description == f"the heartbeat at {host}"


def test_password_with_an_unescaped_slash_is_not_shown_as_a_port(loader: ConfigLoader) -> None:
    config = loader.load('[notify]\nwebhook = "https://kim:4711/x@a.example.org"')
    assert config.notify is not None
    assert "4711" not in config.notify.receiver_description


def test_webhook_url_is_treated_as_a_secret(loader: ConfigLoader) -> None:
    table_toml = (
        f'[notify]\nwebhook = "env:HOOK"\nwebhook-secret = "whsec_{KEY}"\nheartbeat = "env:HOOK"\n'
        'webhook-headers = { X-Key = "env:HOOK" }'
    )
    config = loader.load(table_toml, environ={"HOOK": "https://a.example.org/s3cret?t=1"})
    assert config.notify is not None
    assert config.notify.receiver_description == "the webhook at a.example.org"
    assert config.notify.key is not None
    assert set(config.notify.secrets) <= set(config.secrets)
    assert "s3cret" not in repr(config)


@pytest.mark.parametrize(
    ("table_toml", "expected_warning"),
    [
        (
            'command = "/nowhere/x y"',
            "notify.command: '/nowhere/x' cannot be run: no such file",
        ),
        (
            f'command = "sh"\nwebhook-secret = "{KEY}"',
            "notify.webhook-secret: has no effect without webhook",
        ),
        (
            'webhook = "http://a.example.org/"',
            (
                "notify.webhook: the URL uses plain HTTP, so "
                "requests are sent unencrypted; use https"
            ),
        ),
    ],
)
def test_unusable_notification_target_is_only_a_warning(
    loader: ConfigLoader, table_toml: str, expected_warning: str
) -> None:
    loader.file.touch()
    os.chmod(loader.file, 0o600)
    (message,) = (text for text in loader.warnings(f"[notify]\n{table_toml}") if "notify" in text)
    assert message.endswith(expected_warning)


def test_a_webhook_may_have_no_headers(loader: ConfigLoader) -> None:
    text = '[notify]\nwebhook = "https://alerts.example.org/x"\nwebhook-headers = {}\n'
    notify_config = loader.load(text).notify
    assert notify_config is not None
    assert notify_config.webhook_headers == ()


def test_optional_messages_are_off_unless_set(loader: ConfigLoader) -> None:
    text = '[notify]\ncommand = "sh"\n'
    default_config = loader.load(text).notify
    assert (default_config.remind_every_s, default_config.failovers, default_config.manual_url) == (
        None,
        False,
        None,
    )
    text += 'remind-every = "4h"\nfailovers = true\nmanual-url = "https://example.org/docs/"\n'
    notify_config = loader.load(f'{text}installation = "prod eu"').notify
    assert (notify_config.remind_every_s, notify_config.failovers) == (4 * 3600, True)
    assert (notify_config.installation, notify_config.manual_url) == (
        "prod eu",
        "https://example.org/docs",
    )


def test_message_settings_without_a_receiver_cause_a_warning(loader: ConfigLoader) -> None:
    warnings = loader.warnings('[notify]\nheartbeat = "https://example.org/"\nfailovers = true')
    assert any(text.endswith("has no effect without to, command or webhook") for text in warnings)
