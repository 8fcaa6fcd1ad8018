"""``dnslb init`` names the provider and the flags that suit a local PowerDNS with a database."""

from pathlib import Path

import pytest

from dnslb.cli.init.name_servers.local_servers import LocalNameServers
from dnslb.cli.init.name_servers.powerdns_conf import read_powerdns_conf
from dnslb.cli.init.zone_location import find_location
from tests.system.servers.pdns import Pdns, pdns, pdns_server

__all__ = ["pdns", "pdns_server"]
POWERDNS_FLAGS = "--provider powerdns --powerdns-key file:FILE"


@pytest.mark.parametrize(
    ("settings", "advice_suffix"),
    [
        ("api=yes", POWERDNS_FLAGS),
        ("api=yes\ndnsupdate=yes\nwebserver-address=0.0.0.0", POWERDNS_FLAGS),
        ("", POWERDNS_FLAGS),
        ("api=yes\nwebserver-port=90", f"{POWERDNS_FLAGS} --powerdns-url http://127.0.0.1:90"),
        ("api=yes\nwebserver-address=::", f"{POWERDNS_FLAGS} --powerdns-url http://[::1]:8081"),
        ("api=yes\nwebserver-address=192.0.2.1", f"{POWERDNS_FLAGS} --powerdns-url https://HOST"),
        (
            "api=yes\nwebserver-address=/run/pdns.sock",
            f"{POWERDNS_FLAGS} --powerdns-url https://HOST",
        ),
        ("dnsupdate=yes", "--bind-key-file FILE"),
    ],
)
async def test_init_names_the_flags_for_the_enabled_interface(
    pdns: Pdns, tmp_path: Path, settings: str, advice_suffix: str
) -> None:
    pdns.add_zone("example.org")
    path = tmp_path / "pdns.conf"
    path.write_text(
        f"launch=gsqlite3\nlocal-address=127.0.0.1:{pdns.port}\napi-key=hunter2\n{settings}\n"
    )
    location = await find_location(
        "www.example.org", LocalNameServers(database_servers=[read_powerdns_conf(path)]), None
    )
    assert location.advice.endswith(advice_suffix)
    assert ("Set api=yes" in location.advice) is (settings == "")
    assert "hunter2" not in location.advice
