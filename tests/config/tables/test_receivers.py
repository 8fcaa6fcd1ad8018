"""The list ``to`` in [notify]: its entries, and errors that name a receiver but never its URL."""

import pytest

from dnslb.config.load import load_config
from dnslb.config.tables import receivers
from dnslb.net.messaging import client
from tests.config.loading import MINIMAL_ARGV, ConfigLoader

SECRET = "s3cretS3cret"


@pytest.fixture
def no_worker(monkeypatch):
    """Accept every URL, without the cost of starting Apprise."""
    monkeypatch.setattr(receivers, "validate_urls", lambda urls: [None] * len(urls))


def test_entries_are_urls_references_and_commands(loader: ConfigLoader, no_worker, tmp_path):
    (key_file := tmp_path / "pagerduty-url").write_text(f"\ufeffpagerduty://{SECRET}\r\n")
    notify = loader.load(
        f"""[notify]
        command = "/bin/cat --secret={SECRET}"
        to = [
          "mailtos://dnslb:{SECRET}@example.org?to=a@example.org,b@example.org",
          "env:SLACK_URL",
          {{ url = "file:{key_file}", severity = "critical" }},
          {{ command = "/bin/true {SECRET}", severity = "warning" }},
        ]""",
        environ={"SLACK_URL": f"https://hooks.slack.com/services/T/B/{SECRET}"},
    ).notify
    assert [(str(one), one.severity) for one in notify.receivers] == [
        ("the command /bin/cat", "info"),
        ("receiver 1 (mail)", "info"),
        ("receiver 2 (Slack)", "info"),
        ("receiver 3 (PagerDuty)", "critical"),
        ("receiver 4 (command /bin/true)", "warning"),
    ]
    assert notify.to[2].url.reveal() == f"pagerduty://{SECRET}"
    assert {one.url for one in notify.to[:3]} == set(notify.secrets)
    assert SECRET not in f"{notify.receiver_description} {notify.to[:3]}"


@pytest.mark.parametrize(
    "entry", ['"pagerduty://k"', '{ url = "PagerDuty://k", severity = "info" }']
)
def test_pagerduty_never_gets_failovers(loader: ConfigLoader, no_worker, entry):
    (receiver,) = loader.load(f"[notify]\nto = {entry}\nfailovers = true").notify.to
    assert receiver.severity == "warning"


INVALID_ENTRIES = [
    ("1", "expected a URL, or a table with either url or command"),
    (f'["ntfy://{SECRET}"]', "expected a URL, or a table with either url or command"),
    (f'{{ url = "ntfy://{SECRET}", command = "a" }}', "a table with either url or command"),
    (f'{{ command = "ntfy://{SECRET}" }}', "expected a command, found a URL; use the key url"),
    (f'{{ url = "ntfy://{SECRET}", severity = "high" }}', "expected info, warning or critical"),
    (f'{{ url = "ntfy://{SECRET}", severty = "info" }}', "did you mean severity?"),
    ('""', "expected a string, env:NAME or file:PATH"),
    ('"env:UNSET"', "environment variable UNSET is unset or empty"),
    ('"file:/nonexistent/url"', "/nonexistent/url"),
]


@pytest.mark.parametrize(("entry", "expected"), INVALID_ENTRIES)
def test_invalid_entry_is_refused_but_does_not_prevent_a_start(
    loader: ConfigLoader, no_worker, entry, expected
):
    (problem,) = loader.problems(f'[notify]\nto = [\n{{ command = "true" }},\n{entry},\n]')
    assert problem.startswith("dnslb.toml:4: notify.to[")
    assert expected in problem
    config = load_config(["-cfg", str(loader.file), *MINIMAL_ARGV], {}, is_startup=True)
    # With only its severity in doubt, a receiver gets everything.
    assert [bool(one.error) for one in config.notify.to] == [False, "sever" not in entry]
    assert config.notify.to[1].severity == "info"
    assert any(expected in warning for warning in config.warnings)
    assert SECRET not in f"{problem} {config.warnings} {config.notify}"


def test_limit_counts_the_tables_own_command(loader: ConfigLoader):
    entries = "{ command = 'true' }, " * receivers.RECEIVERS_MAX
    table = f"[notify]\nto = [{entries}]"
    assert loader.problems(table) == []
    assert loader.problems(f'{table}\ncommand = "true"') == [
        "dnslb.toml:2: notify.to: 21 receivers exceed the limit of 20"
    ]


@pytest.mark.slow
def test_invalid_url_is_named_by_its_position_and_service(loader: ConfigLoader):
    (problem,) = loader.problems(f'[notify]\nto = [\n"ntfy://{SECRET}",\n"tgram://1:{SECRET}",\n]')
    assert problem.startswith("dnslb.toml:4: ")
    assert "receiver 2 (Telegram) has an invalid URL (it has no chat id" in problem
    assert SECRET not in problem


def test_worker_that_fails_is_only_a_warning(loader: ConfigLoader, monkeypatch):
    monkeypatch.setattr(client, "_WORKER_ARGV", ("sh", "-c", "cat >&2; exit 3"))
    warnings = loader.warnings('[notify]\nto = ["env:URL"]', environ={"URL": f"ntfy://{SECRET}"})
    assert warnings[-1].endswith("the URLs were not checked, because Apprise exited with 3")
