"""`dnslb check provider` with an update policy that grants only some address families."""

from pathlib import Path

import pytest

from dnslb.cli.check.provider_readonly import ProviderFinding, ReadOnlyProviderCheck
from dnslb.config.load import load_config
from dnslb.daemon.factory import make_provider_bundle
from dnslb.net.clock import Clock
from tests.providers.bind.harness import WWW, ZONE
from tests.system.servers.named import DNSLB_TSIG_KEY, NamedZone, StartNamed, key_statement


@pytest.mark.slow
@pytest.mark.parametrize("dual_stack_labels", [(), ("api", "db")])
async def test_check_provider_requires_only_the_address_families_in_use(
    start_named: StartNamed, tmp_path: Path, dual_stack_labels: tuple[str, ...]
) -> None:
    policy = f'grant "dnslb-key." zonesub A TXT; grant "dnslb-key." name v6.{ZONE}. AAAA;'
    policy = f'update-policy {{ deny "dnslb-key." name v6.{ZONE}. A; {policy} }};'
    server = start_named(NamedZone(ZONE, "www A 192.0.2.1\n", policy))
    key_file = tmp_path / "key"
    key_file.write_text(key_statement(DNSLB_TSIG_KEY))
    flags = ["-election", "singleton", "-instance-id", "t1", "-provider", "bind", "-owner-id", "t"]
    flags += ["-bind-server", f"127.0.0.1:{server.port}", "-bind-key-file", str(key_file)]
    flags += ["-lb", f"{WWW}=tcp://127.0.0.1:9", "-lb", f"v6.{ZONE}=tcp://[::1]:9"]
    for name in dual_stack_labels:
        flags += ["-lb", f"{name}.{ZONE}=tcp://127.0.0.1:9,tcp://[::1]:9"]
    config = load_config(flags, {"HOME": str(tmp_path)})
    bundle = make_provider_bundle(config, Clock(), may_share_state=True)
    findings: list[ProviderFinding] = []
    await ReadOnlyProviderCheck(config, bundle, findings.append).run()
    await bundle.aclose()
    findings = [finding for finding in findings if finding.level != "ok"]
    assert [finding.subject for finding in findings] == [
        f"{name}.{ZONE}" for name in dual_stack_labels
    ]
    for finding in findings:
        assert f"to update the AAAA records of {finding.subject}" in finding.sentence
