"""The alerts about the certificates that the daemon presents to etcd, agents and Kubernetes."""

import base64
import json
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from dnslb.cli.check.certificates import certificate_warnings
from dnslb.cli.check.main import run as run_check
from dnslb.config.config import Config
from dnslb.daemon.alerters.own_certificates import OwnCertificateAlerter
from dnslb.daemon.alerters.registry import ActiveAlerts
from dnslb.net.clock import Clock
from tests.config.loading import MINIMAL_ARGV, ConfigLoader
from tests.net.certificates import CertificateAuthority

ETCD = """
    agents = ["a1"]
    etcd = ["https://127.0.0.1:2379"]
    etcd-ca = "{directory}/ca.pem"
    etcd-crt = "{directory}/own.pem"
    etcd-key = "{directory}/own.key"
"""
HEALTHD = """
    agents = ["a1"]
    healthd-listen = "127.0.0.1:8443"
    healthd-ca = "{directory}/ca.pem"
    healthd-crt = "{directory}/own.pem"
    healthd-key = "{directory}/own.key"
"""
DISCOVERY = """
    [lb."www.example.org"]
    endpoints-from = "k8s://nodes?check=tcp:80&kubeconfig={directory}/kubeconfig"
"""
LEASE_ARGV = ("-election", "k8s", "-instance-id", "one")


class Setup:
    """A certificate, a kubeconfig that uses it, and the alerts about them."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.authority = CertificateAuthority.make(directory)
        self.alerts = ActiveAlerts(float, lambda: None)

    def issue(self, *, days_left: int, age_days: int = 365, is_embedded: bool = False) -> None:
        now = datetime.now(UTC)
        leaf = self.authority.ca.issue_cert(
            "127.0.0.1",
            not_before=now - timedelta(days=age_days),
            not_after=now + timedelta(days=days_left),
        )
        pem = leaf.cert_chain_pems[0].bytes()
        (self.directory / "own.pem").write_bytes(pem)
        (self.directory / "own.key").write_bytes(leaf.private_key_pem.bytes())
        user = {"client-certificate": "own.pem"}
        if is_embedded:
            user = {"client-certificate-data": base64.b64encode(pem).decode()}
        self.write_kubeconfig(user)

    def write_kubeconfig(self, user: dict[str, str]) -> None:
        kubeconfig = {
            "current-context": "c",
            "contexts": [{"name": "c", "context": {"user": "u"}}],
            "users": [{"name": "u", "user": user}],
        }
        (self.directory / "kubeconfig").write_text(json.dumps(kubeconfig))

    def load(self, toml: str) -> Config:
        return ConfigLoader(self.directory).load(toml.format(directory=self.directory))

    async def sentences(self, alerter: OwnCertificateAlerter) -> dict[str, str]:
        """Check the certificates, and return each warning by its kind."""
        await alerter.check_all()
        assert all(alert.severity == "warning" for alert in self.alerts._alerts.values())
        return {alert.kind: alert.sentence for alert in self.alerts._alerts.values()}


@pytest.fixture
def certs(tmp_path: Path) -> Setup:
    return Setup(tmp_path)


@pytest.mark.parametrize(
    ("toml", "is_embedded", "effect"),
    [
        (ETCD, False, "report through etcd lose their votes"),
        (HEALTHD, False, "agents cannot report"),
        (DISCOVERY, False, "nothing new is discovered"),
        (DISCOVERY, True, "nothing new is discovered"),
    ],
    ids=["etcd", "healthd", "kubeconfig", "embedded in a kubeconfig"],
)
async def test_expiring_certificate_raises_a_warning_until_it_is_renewed(
    certs: Setup, toml: str, is_embedded: bool, effect: str
) -> None:
    certs.issue(days_left=20, is_embedded=is_embedded)
    config = certs.load(toml)
    alerter = OwnCertificateAlerter(config, Clock(), certs.alerts)
    sentence = (await certs.sentences(alerter))["certificate-expires"]
    assert " expires at 20" in sentence
    assert effect in sentence
    (check_warning,) = certificate_warnings(config)
    assert check_warning.endswith(sentence)
    certs.issue(days_left=40, is_embedded=is_embedded)
    assert await certs.sentences(alerter) == {}
    assert not list(certificate_warnings(config))


@pytest.mark.parametrize(
    ("age_days", "days_left", "state"), [(365, -1, "expired at"), (-1, 365, "is not valid before")]
)
async def test_invalid_certificate_of_the_lease_election_raises_a_warning(
    certs: Setup, age_days: int, days_left: int, state: str
) -> None:
    certs.issue(days_left=days_left, age_days=age_days)
    toml = f'k8s-kubeconfig = "{certs.directory}/kubeconfig"\nk8s-lock-namespace = "dns"'
    config = ConfigLoader(certs.directory).load(toml, LEASE_ARGV)
    sentences = await certs.sentences(OwnCertificateAlerter(config, Clock(), certs.alerts))
    assert state in sentences["certificate-expires"]
    assert sentences["certificate-expires"].endswith("cannot hold the Lease")


async def test_renewal_that_cannot_be_loaded_does_not_end_the_expiry_warning(certs: Setup) -> None:
    certs.issue(days_left=2)
    alerter = OwnCertificateAlerter(certs.load(ETCD), Clock(), certs.alerts)
    expiry_sentence = (await certs.sentences(alerter))["certificate-expires"]
    old_key = (certs.directory / "own.key").read_bytes()
    certs.issue(days_left=365)
    (certs.directory / "own.key").write_bytes(old_key)
    sentences = await certs.sentences(alerter)
    assert sentences["certificate-expires"] == expiry_sentence
    assert "the key does not belong to the certificate" in sentences["certificate-not-in-force"]
    certs.issue(days_left=365)
    assert await certs.sentences(alerter) == {}


async def test_fresh_short_lived_certificate_raises_no_alert_but_a_warning_in_check(
    certs: Setup, capsys: pytest.CaptureFixture[str]
) -> None:
    certs.issue(days_left=2, age_days=0)
    config = certs.load(ETCD)
    assert await certs.sentences(OwnCertificateAlerter(config, Clock(), certs.alerts)) == {}
    path_flags = [f"-state-dir={certs.directory}", f"-control-socket={certs.directory}/s"]
    run_check([str(certs.directory / "dnslb.toml"), *MINIMAL_ARGV, *path_flags, "--offline"], {})
    assert "warning: etcd-crt: the client certificate " in capsys.readouterr().err


async def test_reload_adds_and_removes_the_certificates_of_discovery_sources(certs: Setup) -> None:
    certs.issue(days_left=2)
    alerter = OwnCertificateAlerter(certs.load(""), Clock(), certs.alerts)
    alerter.reconfigure(certs.load(DISCOVERY))
    assert list(await certs.sentences(alerter)) == ["certificate-expires"]
    alerter.reconfigure(certs.load(""))
    assert await certs.sentences(alerter) == {}


def make_token(**claims: object) -> str:
    payload = base64.urlsafe_b64encode(json.dumps(claims).encode()).decode().rstrip("=")
    return f"e30.{payload}.hunter2"


@pytest.mark.parametrize(
    "replacement",
    [make_token(sub="dnslb"), make_token(exp="soon"), make_token(exp=-1e99), "opaque", "a.ü.c"],
)
async def test_expiring_token_raises_a_warning_until_one_without_an_expiry_replaces_it(
    certs: Setup, replacement: str
) -> None:
    now_wall = Clock().now().wall
    certs.write_kubeconfig({"token": make_token(iat=now_wall - 86_400, exp=now_wall + 3600)})
    config = certs.load(DISCOVERY)
    alerter = OwnCertificateAlerter(config, Clock(), certs.alerts)
    sentence = (await certs.sentences(alerter))["certificate-expires"]
    assert sentence.startswith("the token in the kubeconfig of k8s://nodes")
    assert "hunter2" not in sentence
    (alert,) = certs.alerts._alerts.values()
    assert "restart dnslb only if systemd passes" in alert.next
    (check_warning,) = certificate_warnings(config)
    assert check_warning.endswith(sentence)
    certs.write_kubeconfig({"token": replacement})
    assert await certs.sentences(alerter) == {}


async def test_expired_token_raises_no_warning_while_a_token_file_overrides_it(
    certs: Setup, tmp_path: Path
) -> None:
    token_file = tmp_path / "rotated-token"
    token_file.write_text("current")
    certs.write_kubeconfig({"token": make_token(iat=1, exp=2), "tokenFile": str(token_file)})
    alerter = OwnCertificateAlerter(certs.load(DISCOVERY), Clock(), certs.alerts)
    assert await certs.sentences(alerter) == {}
    token_file.unlink()
    assert "certificate-expires" in await certs.sentences(alerter)
