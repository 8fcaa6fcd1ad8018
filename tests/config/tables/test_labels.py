"""The `labels` and `alerts` of load balancers and of `[discover]` tables."""

import pytest

from dnslb.config.digests import digest_parts
from dnslb.config.load import load_config
from dnslb.decide.changes.config_digests import load_balancer_digests
from dnslb.model.balancers.discovered_names import Declaration, expand_name, source_id
from dnslb.model.balancers.merge_discovered_endpoints import Target
from tests.config.loading import MINIMAL_ARGV, ConfigLoader

LB_TOML = '[lb."a.example"]\nendpoints = ["tcp://192.0.2.1:80"]\n'
DISCOVER_TOML = '[discover."apps.example"]\nfrom = ["/etc/dnslb/teams.yml"]\n'
LABELS_TOML = 'labels = { tier = "gold", "example.org/customer" = "Müller & Co" }\n'
LABELS = (("example.org/customer", "Müller & Co"), ("tier", "gold"))


def test_labels_change_the_cluster_digest_but_no_digest_that_holds_a_change(
    loader: ConfigLoader,
) -> None:
    plain, labelled = loader.load(LB_TOML), loader.load(LB_TOML + LABELS_TOML)
    (plain_lb,), (lb,) = plain.loadbalancers, labelled.loadbalancers
    assert lb.labels == LABELS
    assert labelled.digest != plain.digest
    assert digest_parts(labelled)["a.example"] != digest_parts(plain)["a.example"]
    assert lb.fingerprint() == plain_lb.fingerprint()
    assert load_balancer_digests(lb) == load_balancer_digests(plain_lb)


@pytest.mark.parametrize("toml", [LB_TOML, DISCOVER_TOML])
def test_digest_depends_on_the_labels_but_not_on_their_order(
    loader: ConfigLoader, toml: str
) -> None:
    def digest(labels: str) -> str:
        return loader.load(f"{toml}labels = {{ {labels} }}\n").digest

    assert digest("") == loader.load(toml).digest
    assert digest('a = "1", b = "2"') == digest('b = "2", a = "1"') != digest('a = "1", b = "3"')


@pytest.mark.parametrize("toml", [LB_TOML, DISCOVER_TOML])
def test_members_must_agree_on_alerts(loader: ConfigLoader, toml: str) -> None:
    plain, capped = loader.load(toml), loader.load(toml + 'alerts = "warning"\n')
    assert loader.load(toml + 'alerts = "critical"\n').digest == plain.digest != capped.digest
    assert digest_parts(capped) != digest_parts(plain)


def test_alerts_changes_no_digest_that_holds_a_change(loader: ConfigLoader) -> None:
    (plain,) = loader.load(LB_TOML).loadbalancers
    (capped,) = loader.load(LB_TOML + 'alerts = "warning"\n').loadbalancers
    assert (plain.alerts, capped.alerts) == ("critical", "warning")
    assert load_balancer_digests(capped) == load_balancer_digests(plain)


@pytest.mark.parametrize("value", ['"info"', '"none"', "false"])
def test_alerts_cannot_be_turned_off(loader: ConfigLoader, value: str) -> None:
    (problem,) = loader.problems(f"{LB_TOML}alerts = {value}\n")
    assert "expected critical or warning" in problem


def test_name_with_a_configuration_error_keeps_its_labels(loader: ConfigLoader) -> None:
    assert loader.problems(f"{LB_TOML}{LABELS_TOML}ttl = 0\n")
    config = load_config(["-cfg", str(loader.file), *MINIMAL_ARGV], {}, is_startup=True)
    assert [(bool(lb.fault), lb.labels) for lb in config.loadbalancers] == [(True, LABELS)]


def test_declared_names_get_the_labels_and_alerts_of_their_table(loader: ConfigLoader) -> None:
    (table,) = loader.load(f'{DISCOVER_TOML}{LABELS_TOML}alerts = "warning"\n').name_tables
    targets = (Target("192.0.2.1", 80),)
    declaration = Declaration(source_id(table.sources[0]), "", "", "", targets)
    (lb,) = expand_name("shop.apps.example", table.templates, [declaration])
    assert (lb.labels, lb.alerts) == (LABELS, "warning")


@pytest.mark.parametrize("toml", [LB_TOML, DISCOVER_TOML])
@pytest.mark.parametrize(
    ("value", "message"),
    [
        ('["a=b"]', 'expected a table such as { customer = "acme", tier = "gold" }'),
        ("{ tier = 1 }", "write the value in quotation marks"),
        ('{ example.org = "x" }', "write a key with dots in quotation marks"),
        ('{ "a b" = "x" }', "invalid label key 'a b'; expected 1 to 63 ASCII letters"),
        (f'{{ {"k" * 64} = "x" }}', "expected 1 to 63 ASCII letters"),
        ('{ a = "" }', "invalid value '' of label a; expected 1 to 63 printable characters"),
        ('{ a = "x,y" }', "without commas"),
        ('{ a = " x" }', "spaces at either end"),
        ('{ a = "\\u001b[31m" }', "invalid value '\\x1b[31m'"),
        (f'{{ a = "{"v" * 64}" }}', "expected 1 to 63 printable characters"),
        (f"{{ {', '.join(f'k{i} = "v"' for i in range(17))} }}", "has 17 labels; the limit is 16"),
    ],
)
def test_invalid_labels_get_one_error(
    loader: ConfigLoader, toml: str, value: str, message: str
) -> None:
    (problem,) = loader.problems(f"{toml}labels = {value}\n")
    assert problem.startswith("dnslb.toml:3: ")
    assert message in problem
