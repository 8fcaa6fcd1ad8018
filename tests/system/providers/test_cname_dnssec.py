"""A validating resolver never gets an empty or bogus response while dnslb switches a CNAME.

Everything runs in a private network namespace. Unbound is also the daemon's system resolver, with
which it looks up the targets. Run with ``-s`` to see the number of queries.
"""

import base64
import contextlib
import subprocess
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise
from pathlib import Path

import dns.flags
import dns.message
import dns.query
import dns.rcode
import dns.rdatatype
import dns.update
import pytest

from tests.programs import require_program
from tests.system import daemons
from tests.system.faults.network import NetNamespace, make_network
from tests.system.providers.signed_zones import (
    CNAME_TARGETS,
    WWW,
    ZONE,
    CnameDaemon,
    SignedZone,
    configure_dynamic_zone,
    net_namespace,
    resolve_www,
    wait_for_trust_anchors,
    zone_records_text,
)
from tests.system.servers.knot import Knot, StartKnot, start_knot
from tests.system.servers.named import (
    CNAME_UPDATE_POLICY,
    DNSLB_TSIG_KEY,
    NamedZone,
    StartNamed,
    start_named,
)
from tests.system.servers.pdns import API_KEY, make_api_rrset, start_pdns
from tests.system.servers.unbound import running_validating_unbound

__all__ = ["make_network", "net_namespace", "start_knot", "start_named"]
pytestmark = pytest.mark.long

SWITCH_COUNT = 100


def allow_updates(powerdns_directory: Path) -> None:
    """Let `KEY` update the zone at PowerDNS."""
    pdnsutil_command = [require_program("pdnsutil"), f"--config-dir={powerdns_directory}"]
    for arguments in (
        (
            "import-tsig-key",
            DNSLB_TSIG_KEY.name,
            DNSLB_TSIG_KEY.algorithm,
            base64.b64encode(DNSLB_TSIG_KEY.secret).decode(),
        ),
        ("set-meta", ZONE, "TSIG-ALLOW-DNSUPDATE", DNSLB_TSIG_KEY.name),
    ):
        subprocess.run([*pdnsutil_command, *arguments], check=True, capture_output=True)


@pytest.fixture(params=["bind", "bind-inline-signing", "knot", "powerdns", "powerdns-rfc2136"])
def signed_zone(
    request: pytest.FixtureRequest,
    net_namespace: NetNamespace,
    start_named: StartNamed,
    start_knot: StartKnot,
    tmp_path: Path,
) -> Iterator[SignedZone]:
    if request.param == "knot":
        yield configure_dynamic_zone(
            start_knot(ZONE, zone_records_text(net_namespace)).port, tmp_path
        )
    elif request.param.startswith("bind"):
        inline_option = "inline-signing yes;" if request.param == "bind-inline-signing" else ""
        options = f"{CNAME_UPDATE_POLICY} dnssec-policy default; {inline_option}"
        yield configure_dynamic_zone(
            start_named(NamedZone(ZONE, zone_records_text(net_namespace), options)).port, tmp_path
        )
    else:
        server = start_pdns(tmp_path / "pdns", "dnsupdate=yes")
        try:
            record_fields = (line.split() for line in zone_records_text(net_namespace).splitlines())
            rrsets = [
                make_api_rrset(name[:-1], rtype, value) for name, rtype, value in record_fields
            ]
            server.add_zone(ZONE, *rrsets, dnssec=True, api_rectify=True)
            api_toml = f'provider = "powerdns"\npowerdns-url = "{server.url}"\n'
            api_toml += f'powerdns-key = "{API_KEY}"\n'
            allow_updates(tmp_path / "pdns")
            is_api = request.param == "powerdns"
            yield (
                SignedZone(server.port, api_toml)
                if is_api
                else configure_dynamic_zone(server.port, tmp_path)
            )
        finally:
            server.stop()


@contextlib.contextmanager
def continuous_queries() -> Iterator[list[str]]:
    """Call `resolve` in a thread without a pause, and collect its results."""
    results, stop_event = [resolve_www()], threading.Event()

    def query_until_stopped() -> None:
        while not stop_event.is_set():
            results.append(resolve_www())

    with ThreadPoolExecutor(1) as pool:
        future = pool.submit(query_until_stopped)
        try:
            yield results
        finally:
            stop_event.set()
        future.result()


def test_no_empty_or_bogus_response_during_100_failovers(
    signed_zone: SignedZone, net_namespace: NetNamespace, tmp_path: Path
) -> None:
    daemon, port = CnameDaemon(tmp_path, net_namespace, signed_zone), signed_zone.port
    with (
        running_validating_unbound(tmp_path, ZONE, port, wait_for_trust_anchors(port)),
        continuous_queries() as results,
        daemon.running(),
    ):
        for switch_index in range(SWITCH_COUNT):
            daemon.wait(daemon.is_settled)
            endpoint = daemon.endpoints[switch_index % 2]
            endpoint.down()
            daemon.wait(
                lambda old_target=CNAME_TARGETS[switch_index % 2]: results[-1] != old_target
            )
            endpoint.up()
            assert set(results) == set(CNAME_TARGETS), Counter(results)
        daemon.wait(daemon.is_settled)
    change_count = sum(previous_result != result for previous_result, result in pairwise(results))
    print(f"\n{len(results)} queries, {change_count} changes: {dict(Counter(results))}")
    assert set(results) == set(CNAME_TARGETS), Counter(results)
    assert change_count == SWITCH_COUNT


def test_record_that_displaces_the_cname_is_reported_and_blocks_only_that_name(
    net_namespace: NetNamespace, start_knot: StartKnot, tmp_path: Path
) -> None:
    server = start_knot(ZONE, zone_records_text(net_namespace))
    daemon = CnameDaemon(tmp_path, net_namespace, configure_dynamic_zone(server.port, tmp_path))
    urls = [f"http://{net_namespace.address}:{endpoint.port}/" for endpoint in daemon.endpoints]
    api_endpoints_toml = ", ".join(
        f'{{ monitor = "{url}", address = "192.0.2.{i}" }}' for i, url in enumerate(urls)
    )
    with daemon.config.open("a") as config_file:
        config_file.write(f'[lb."api.{ZONE}"]\nendpoints = [{api_endpoints_toml}]\n')

    def record_values(name: str) -> list[str]:
        record_fields = (line.split() for line in server.records(ZONE))
        return [
            fields[4]
            for fields in record_fields
            if fields[0] == name and fields[3] not in ("RRSIG", "NSEC")
        ]

    def run_provider_check() -> tuple[int, str]:
        result = daemons.run("check", "provider", "-cfg", str(daemon.config), netns=net_namespace)
        return result.returncode, " ".join(result.stdout.split())

    with (
        running_validating_unbound(
            tmp_path, ZONE, server.port, wait_for_trust_anchors(server.port)
        ),
        daemon.running(),
    ):
        daemon.wait(lambda: len(record_values(f"api.{ZONE}.")) == 2 and daemon.is_settled())
        exit_code, output = run_provider_check()
        assert (exit_code, f"CNAME {CNAME_TARGETS[0]}" in output) == (0, True), output
        server.change(ZONE, replace_cname_with_txt)
        cause = f"{WWW[:-1]} has TXT records, and a CNAME cannot coexist with other records"
        assert cause in daemon.wait_alert("not-ready")["sentence"]
        exit_code, output = run_provider_check()
        assert (exit_code, cause in output) == (1, True), output
        daemon.endpoints[0].down()
        daemon.wait(lambda: record_values(f"api.{ZONE}.") == ["192.0.2.1"])
        assert record_values(WWW) == ['"theirs"']
        server.change(ZONE, lambda update: update.delete(WWW, "TXT"))
        daemon.wait(lambda: resolve_www() == CNAME_TARGETS[1])


def replace_cname_with_txt(update: dns.update.UpdateMessage) -> None:
    update.delete(WWW)
    update.add(WWW, 60, "TXT", "theirs")


# ----------------------------------------------- controls: the faults that the test above can see


def delete_cname(update: dns.update.UpdateMessage) -> None:
    update.delete(WWW, "CNAME")


def make_cname_adder(target: str) -> Callable[[dns.update.UpdateMessage], None]:
    return lambda update: update.add(WWW, 60, "CNAME", target)


@pytest.fixture
def knot_behind_unbound(
    net_namespace: NetNamespace, start_knot: StartKnot, tmp_path: Path
) -> Iterator[Knot]:
    server = start_knot(ZONE, zone_records_text(net_namespace))
    with running_validating_unbound(
        tmp_path, ZONE, server.port, wait_for_trust_anchors(server.port)
    ):
        assert resolve_www() == CNAME_TARGETS[0]
        yield server


def test_resolver_cache_hides_no_gap(knot_behind_unbound: Knot) -> None:
    for switch_index in range(SWITCH_COUNT):
        knot_behind_unbound.change(ZONE, delete_cname)
        assert resolve_www() == "NXDOMAIN"
        knot_behind_unbound.change(ZONE, make_cname_adder(CNAME_TARGETS[switch_index % 2]))
        assert resolve_www() == CNAME_TARGETS[switch_index % 2]


def test_knot_loses_a_signed_cname_that_one_update_deletes_and_adds(
    knot_behind_unbound: Knot,
) -> None:
    knot_behind_unbound.change(
        ZONE, lambda update: (delete_cname(update), make_cname_adder(CNAME_TARGETS[1])(update))
    )
    assert resolve_www() == "NXDOMAIN"


def test_resolver_rejects_signatures_of_an_untrusted_key(
    net_namespace: NetNamespace, start_knot: StartKnot, tmp_path: Path
) -> None:
    server, other_server = (
        start_knot(ZONE, zone_records_text(net_namespace)),
        start_knot(ZONE, zone_records_text(net_namespace)),
    )
    with running_validating_unbound(
        tmp_path, ZONE, server.port, wait_for_trust_anchors(other_server.port)
    ):
        assert resolve_www() == "SERVFAIL"
