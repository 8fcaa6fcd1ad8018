"""What `dnslb check provider` says without a server."""

from __future__ import annotations

from pathlib import Path

from dnslb.cli.check.provider_readonly import ProviderFinding, ReadOnlyProviderCheck
from dnslb.config.load import load_config
from dnslb.daemon.factory import make_provider_bundle
from dnslb.net.clock import Clock


async def test_a_zone_file_that_is_missing_is_named(tmp_path: Path) -> None:
    flags = ("-election", "singleton", "-instance-id", "t1", "-provider", "file")
    lb = ("-lb", "www.example.org=http://192.0.2.1:80")
    config = load_config([*flags, "-file-dir", str(tmp_path), *lb], {"HOME": str(tmp_path)})
    publication = make_provider_bundle(config, Clock())
    assert publication is not None
    findings: list[ProviderFinding] = []
    await ReadOnlyProviderCheck(config, publication, findings.append).run()
    (error,) = (finding for finding in findings if finding.level == "error")
    assert error.subject == "www.example.org"
    assert "example.org.zone or db.example.org" in error.sentence
