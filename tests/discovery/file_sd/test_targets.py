"""Lists of endpoints in the format of Prometheus' file_sd."""

from pathlib import Path

import pytest

from dnslb.cli.main import run as main_run
from dnslb.discovery.file_sd.targets import parse_targets, read_targets
from dnslb.errors import InvalidValue
from dnslb.model.balancers.merge_discovered_endpoints import ListedTarget, Target

PLAIN_TARGET = ListedTarget("", Target("10.1.0.2", 8081, "tcp"))


@pytest.mark.parametrize(
    ("text", "expected_targets"),
    [
        (
            '[\n\t{"targets": ["10.1.0.2:8081"], "labels": {"env": "prod", "__x": "y"}}\n]',
            [PLAIN_TARGET],
        ),
        ("- targets: ['10.1.0.2:8081', 10.1.0.2:8081]", [PLAIN_TARGET]),
        (
            "- targets: ['https://[2001:DB8::1]']\n  labels: {address: 192.0.2.1, site: FRA}",
            [ListedTarget("", Target("2001:db8::1", 443, "https", "", "", "192.0.2.1", 0, "fra"))],
        ),
        (
            "- targets: ['http://Web1.example:81']",
            [ListedTarget("web1.example", Target("", 81, "http", name="web1.example"))],
        ),
        (
            "- {targets: ['10.1.0.2:8081'], labels: {priority: '2'}}",
            [PLAIN_TARGET._replace(target=PLAIN_TARGET.target._replace(priority=2))],
        ),
        ("[]", []),
        ('[{"targets": null}, {"targets": ["10.1.0.2:8081"], "labels": null}]', [PLAIN_TARGET]),
        (
            '[{"targets": ["10.1.0.2:8081"], "labels": {"site": null, "address": "", "x": 1}}]',
            [PLAIN_TARGET],
        ),
        (
            "- targets: ['10.1.0.2:8081']\n  labels:\n    site:\n    address: ~\n    env: [a]",
            [PLAIN_TARGET],
        ),
        (
            '[{"targets": ["10.1.0.2:8081"], "labels": {"site": "fra", "site": null}}]',
            [PLAIN_TARGET],
        ),
        (
            "---\n- {labels: &a {site: no}, targets: }\n- {targets: ['10.1.0.2:8081'], labels: *a}",
            [PLAIN_TARGET._replace(target=PLAIN_TARGET.target._replace(site="no"))],
        ),
        (
            '[{"targets": ["10.1.0.2:8081"], "labels": {"site": "null"}}]',
            [PLAIN_TARGET._replace(target=PLAIN_TARGET.target._replace(site="null"))],
        ),
    ],
)
def test_valid_target_lists_are_parsed(text: str, expected_targets: list[ListedTarget]) -> None:
    assert list(parse_targets("f", text)) == expected_targets


@pytest.mark.parametrize(
    ("text", "expected_prefixes"),
    [
        ("", "f:1: is empty"),
        ("```yaml\n- targets: []\n```", "f:1: invalid YAML; the text contains a Markdown code"),
        ('[{"targets": ["10.1.0', "f:1: invalid YAML"),
        ("targets: []", "f:1: expected a list of groups"),
        ('[\n {"labels": {}}]', "f:2: expected a list of groups"),
        (
            "- targets:\n  - 10.1.0.2",
            "f:2: '10.1.0.2' has no port|f:2: 'tcp://10.1.0.2' has no port",
        ),
        ("- targets:\n  - 10.1.0.300:80", "f:2: '10.1.0.300' is not an IPv4 or IPv6 address"),
        ("- targets:\n  - exec:///bin/true", "f:2: "),
        ("- targets:\n  - none://10.1.0.2:80", "f:2: the protocol of a target must be one of tcp"),
        ("- targets: ['10.1.0.2:80']\n  labels:\n    priority: high", "f:3: expected priority"),
        ("- targets: ['10.1.0.2:80']\n  labels:\n    address: web", "f:3: 'web' is not an IPv4"),
        ('[{"targets": [null]}]', "f:1: expected a target such as 10.1.0.2:80"),
        ("- targets: ['10.1.0.2:80']\n  labels:\n    site: [fra]", "f:3: expected the label site"),
        (
            '[{"targets": ["10.1.0.2:80"], "labels": {"priority": false}}]',
            "f:1: expected priority",
        ),
        (
            "- targets: ["
            "10.1.0.2:1,10.1.0.2:2," + ",".join(f"10.1.1.1:{p}" for p in range(1, 1000)) + "]",
            "f: lists 1001 targets",
        ),
    ],
)
def test_invalid_target_list_gives_one_error_with_its_line(
    text: str, expected_prefixes: str
) -> None:
    with pytest.raises(InvalidValue) as exc_info:
        parse_targets("f", text)
    assert any(str(exc_info.value).startswith(prefix) for prefix in expected_prefixes.split("|"))


@pytest.mark.parametrize(
    ("extra_yaml", "expected_site", "expected_warning"),
    [
        ("labels: {site: no, size: 1, suite: a, ip_address: b}", "no", ""),
        ("labels: {site: 'true'}", "true", ""),
        ("labels: {site: true}", "true", "f:2: site true is a boolean"),
        ("labels: {site: São Paulo}", "sao-paulo", "f:2: site 'São Paulo' is not a valid name"),
        ("labels: {site: Gießen (DC 2)}", "giessen-dc-2", "f:2: site 'Gießen (DC 2)' is not"),
        ("labels: {site: Москва 1}", "", "f:2: site 'Москва 1' is ignored"),
        (f"labels: {{site: {'a' * 64}}}", "", "f:2: site 'aaa"),
        ("labels:\n  address: 192.0.2.1", "", "f:3: key 'address' is ignored here; move it"),
        ("label: {site: a}", "", "f:2: unknown key 'label' is ignored; did you mean labels?"),
        ("Labels: {site: a}", "", "f:2: unknown key 'Labels' is ignored; did you mean labels?"),
        ("labels:\n  - address: 192.0.2.1", "", "f:3: labels is ignored: expected a mapping"),
        ("labels: {adress: 192.0.2.1}", "", "f:2: label 'adress' is ignored; did you mean"),
        ("labels: {adderss: 192.0.2.1}", "", "f:2: label 'adderss' is ignored; did you mean"),
        ("labels: {labels: {address: 192.0.2.1}}", "", "f:2: label 'labels' is ignored: its"),
        ("labels: {SITE: a}", "", "f:2: label 'SITE' is ignored; did you mean site?"),
        ("targets: ['10.1.0.2:8081']", "", "f:2: duplicate key 'targets'"),
    ],
)
def test_ignored_keys_and_converted_sites_warn_and_keep_the_targets(
    extra_yaml: str, expected_site: str, expected_warning: str
) -> None:
    warnings: list[str] = []
    text = f"- targets: ['10.1.0.2:8081']\n  {extra_yaml}"
    [listed_target] = parse_targets("f", text, lambda w: warnings.append(w.text))
    assert listed_target.target == PLAIN_TARGET.target._replace(site=expected_site)
    assert [message[: len(expected_warning)] for message in warnings] == (
        [expected_warning] if expected_warning else []
    )


def test_service_scheme_stays_a_tcp_check_with_a_notice() -> None:
    warnings = []
    text = "- targets: ['SMTP://10.1.0.2:8081', 'tcp://10.1.0.2:8081']"
    assert parse_targets("f", text, warnings.append) == (PLAIN_TARGET,)
    [warning] = warnings
    assert warning.text.startswith("f:1: this target gets a TCP check instead of the smtp check;")
    assert not warning.is_ignored


def test_encodings_give_the_same_targets_or_name_the_line(tmp_path: Path) -> None:
    path = tmp_path / "web.yml"
    text = "- targets: ['10.1.0.2:8081']\r\n  labels: {site: Zürich}\r\n"
    for encoding in ("utf-8", "utf-8-sig"):
        path.write_bytes(text.encode(encoding))
        assert [listed_target.target.site for listed_target in read_targets(str(path))] == [
            "zurich"
        ]
    for encoding, line in (("cp1252", 2), ("utf-16", 1)):
        path.write_bytes(text.encode(encoding))
        with pytest.raises(InvalidValue, match=rf"web\.yml:{line}: invalid UTF-8"):
            read_targets(str(path))


def test_check_lists_a_limited_number_of_warnings(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "web.yml").write_text("- {targets: ['10.1.0.2:80'], address: 192.0.2.1}\n" * 25)
    (tmp_path / "dnslb.toml").write_text(
        f'election = "singleton"\nstate-dir = "{tmp_path}"\n'
        f'[lb."www.example.org"]\nendpoints-from = "{tmp_path}/web.yml"\n'
    )
    assert main_run(["check", "--offline", "-cfg", str(tmp_path / "dnslb.toml")]) == 0
    stderr = capsys.readouterr().err
    assert "web.yml:20: key 'address' is ignored" in stderr
    assert "web.yml: 5 more warnings" in stderr
