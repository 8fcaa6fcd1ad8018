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


ACME_NAME = '[lb."a.example"]\nendpoints = ["tcp://192.0.2.1:80"]\nlabels = { customer = "acme" }\n'
ACME_RECEIVER = '{ command = "true acme", match = { customer = "acme" } }'


def load_at_startup(loader: ConfigLoader):
    return load_config(["-cfg", str(loader.file), *MINIMAL_ARGV], {}, is_startup=True)


@pytest.mark.slow
def test_match_is_described_and_has_its_own_limit(loader: ConfigLoader):
    table = f'{ACME_NAME}[notify]\ncommand = "true"\nto = [%s]'
    config = loader.load(table % ACME_RECEIVER)
    assert config.notify.receiver_description == (
        "the command true, receiver 1 (command true) for customer=acme"
    )
    assert not config.notify.warnings
    assert loader.problems(table % ",".join([ACME_RECEIVER] * 100)) == []
    (problem,) = loader.problems(table % ",".join([ACME_RECEIVER] * 101))
    assert problem.endswith("101 receivers with match exceed the limit of 100")


def test_receiver_without_match_is_required_but_cannot_prevent_a_start(loader: ConfigLoader):
    (problem,) = loader.problems(f"{ACME_NAME}[notify]\nto = [{ACME_RECEIVER}]")
    assert "notify.to: a receiver without match is missing" in problem
    matched, missing = load_at_startup(loader).notify.receivers
    assert (matched.match, matched.error) == ("customer=acme", "")
    assert not missing.match
    assert missing.error.startswith("is missing")


@pytest.mark.parametrize(
    ("setting", "message"),
    [
        ("match = {}", "has no label"),
        ('match = "customer=acme"', "expected a table such as"),
        ("match = { customer = 1 }", "expected a string for label"),
        ('mach = { customer = "acme" }', "did you mean match?"),
        ('labels = { customer = "acme" }', "unknown key"),
    ],
)
def test_receiver_with_a_broken_match_gets_nothing(loader: ConfigLoader, setting, message):
    entries = f'{{ command = "true" }}, {{ command = "true acme", {setting} }}'
    (problem,) = loader.problems(f"{ACME_NAME}[notify]\nto = [{entries}]")
    assert message in problem
    _, broken = load_at_startup(loader).notify.receivers
    assert (broken.command, bool(broken.error)) == ((), True)


def test_destination_cannot_have_two_matches(loader: ConfigLoader):
    entries = f'{{ command = "true acme" }}, {ACME_RECEIVER}'
    (problem,) = loader.problems(f"{ACME_NAME}[notify]\nto = [{entries}]")
    assert "has the same destination as receiver 1 (command true) but another match" in problem


def test_match_that_selects_no_name_is_a_warning(loader: ConfigLoader):
    toml = f'[notify]\ncommand = "true"\nto = [{ACME_RECEIVER}]\n'
    (warning,) = loader.load(toml + ACME_NAME.replace("acme", "Acme")).notify.warnings
    assert "no name has the labels customer=acme, so receiver 1" in str(warning)
    table = '[discover."b.example"]\nfrom = ["/teams.yml"]\nlabels = { customer = "acme" }\n'
    assert not loader.load(toml + table).notify.warnings
