"""The daemon as a process with a real named: normal operation, and competing writers."""

import base64
import random
import signal
import time
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from dnslb.model.election.lease import FencingToken
from dnslb.providers.common import marker
from dnslbctl.client import Client
from tests.patience import WAIT_TIMEOUT_S
from tests.system.harness import DaemonHarness
from tests.system.providers.bind_deployment import WWW, BindDeployment, bind_toml
from tests.system.servers.named import DNSLB_TSIG_KEY, NamedZone, StartNamed

pytestmark = pytest.mark.slow

RIVAL_MARKER = marker.format_marker(FencingToken("tests", 10**12, 1, "rival"))


@pytest.fixture
def deployment(tmp_path: Path, start_named: StartNamed) -> Iterator[BindDeployment]:
    harness = BindDeployment(tmp_path, start_named)
    yield harness
    harness.close()


@pytest.mark.smoke
def test_new_instance_publishes_and_withdraws_a_failed_endpoint(deployment: BindDeployment) -> None:
    foreign_records = deployment.dns_setup.foreign()
    deployment.instance.start()
    deployment.wait_octets("1", "2")
    status = deployment.instance.json("status")
    assert (status["provider"], status["fenced"]) == ("bind", True)
    (text,) = deployment.dns_setup.markers()
    assert marker.parse_marker(text).owner_id == "tests"
    deployment.instance.endpoints[0].down()
    deployment.wait_octets("2")
    deployment.instance.endpoints[0].up()
    deployment.wait_octets("1", "2")
    assert deployment.instance.stop() == 0
    assert deployment.dns_setup.foreign() == foreign_records


def test_failover_during_named_outage_is_applied_after_its_restart(
    deployment: BindDeployment,
) -> None:
    deployment.instance.start()
    deployment.wait_octets("1", "2")
    deployment.named.stop()
    deployment.instance.endpoints[0].down()
    deployment.instance.wait(
        lambda: "down" in {e["state"] for e in deployment.instance.json("endpoints")}
    )
    deployment.named.start()
    deployment.wait_octets("2")


def test_tsig_secret_never_appears_in_any_output(deployment: BindDeployment) -> None:
    harness = deployment.instance
    harness.start("-debug")
    deployment.wait_octets("1", "2")
    deployment.named.rndc("freeze", "example.org")
    harness.endpoints[0].down()
    harness.wait(lambda: "rndc thaw" in harness.ctl("status").stdout + harness.log)
    outputs = [
        harness.ctl("--json", command).stdout for command in ("status", "changes", "endpoints")
    ]
    outputs += [harness.ctl(*args).stdout for args in (("events",), ("why", WWW))]
    port = harness.json("status")["port"]
    with urllib.request.urlopen(
        f"http://127.0.0.1:{port}/metrics", timeout=WAIT_TIMEOUT_S
    ) as response:
        outputs.append(response.read().decode())
    assert harness.stop() == 0
    all_output = "\n".join([*outputs, harness.log])
    assert "example.org" in all_output
    for encoded_secret in (
        DNSLB_TSIG_KEY.secret.decode(),
        base64.b64encode(DNSLB_TSIG_KEY.secret).decode(),
        DNSLB_TSIG_KEY.secret.hex(),
    ):
        assert encoded_secret not in all_output
        assert encoded_secret[:12] not in all_output


# -------------------------------------------------------------------------------- the fence


def assert_zone_stays_unchanged(deployment: BindDeployment, zone_version: object) -> None:
    """Assert that DNS stays unchanged for longer than a deposed writer would need to change it."""
    deadline = time.monotonic() + 1.0
    while time.monotonic() < deadline:
        assert deployment.dns_setup.version() == zone_version
        time.sleep(0.05)


def test_a_daemon_that_sleeps_between_plan_and_write_changes_nothing(
    deployment: BindDeployment,
) -> None:
    deployment.instance.start()
    deployment.wait_octets("1", "2")
    deployment.send_signal(signal.SIGSTOP)
    deployment.instance.endpoints[0].down()
    deployment.dns_setup.set_marker(RIVAL_MARKER)
    zone_version = deployment.dns_setup.version()
    deployment.send_signal(signal.SIGCONT)
    deployment.instance.wait(lambda: "DNS updates stopped" in deployment.instance.log)
    assert_zone_stays_unchanged(deployment, zone_version)
    assert deployment.served_octets() == {"1", "2"}
    assert deployment.alert_kinds()


@pytest.mark.smoke
@pytest.mark.parametrize("is_stopped", [False, True])
def test_an_update_that_arrives_after_another_took_over_changes_nothing(
    deployment: BindDeployment, is_stopped: bool
) -> None:
    """The update has passed the last gate and is in the network, so only the server can
    refuse it.
    """
    deployment.instance.start()
    deployment.wait_octets("1", "2")
    deployment.proxy.hold_next_update()
    deployment.instance.endpoints[0].down()
    assert deployment.proxy.message_held_event.wait(timeout=WAIT_TIMEOUT_S)
    if is_stopped:
        deployment.send_signal(signal.SIGSTOP)
    deployment.dns_setup.set_marker(RIVAL_MARKER)
    zone_version = deployment.dns_setup.version()
    deployment.proxy.release()
    if is_stopped:
        time.sleep(0.2)
        deployment.send_signal(signal.SIGCONT)
    deployment.instance.wait(lambda: "DNS updates stopped" in deployment.instance.log)
    assert_zone_stays_unchanged(deployment, zone_version)
    assert deployment.served_octets() == {"1", "2"}
    assert deployment.dns_setup.markers() == [RIVAL_MARKER]


# ------------------------------------------------------------------------- a thousand flips

NAMES = tuple(f"lb{i}.example.org" for i in range(20))
CLIENT_COUNT = 16
FOREIGN_RECORDS = "".join(
    f"host{i} {300 + i} A 198.51.100.{i % 250}\nhost{i} AAAA 2001:db8:1::{i:x}\n"
    f'host{i} TXT "record {i}" "; ( not ours"\nhost{i} MX {i} host{i + 1}\n'
    f"alias{i} CNAME host{i}\n"
    for i in range(100)
)


def override_only_config(harness: DaemonHarness) -> str:
    """Return a configuration whose endpoints are unchecked, so that only overrides decide."""
    config_prefix = harness.config.read_text().partition("[lb.")[0]
    lb_lines = "\n".join(
        f'"{name}" = [' + ", ".join(f'"none://10.0.{i}.{j}:80"' for j in range(1, 5)) + "]"
        for i, name in enumerate(NAMES)
    )
    return f"{config_prefix}[lb]\n{lb_lines}\n".replace("= 0.05", "= 0.001")


@pytest.mark.parametrize(
    "flip_count",
    [150, pytest.param(1000, marks=pytest.mark.long), pytest.param(3000, marks=pytest.mark.soak)],
)
def test_foreign_records_are_equal_after_many_random_flips(
    tmp_path: Path, start_named: StartNamed, flip_count: int
) -> None:
    """Sixteen clients send overrides at once, so that changes to many names share one update."""
    server = start_named(NamedZone("example.org", FOREIGN_RECORDS))
    harness = DaemonHarness(tmp_path, publisher=bind_toml(server, tmp_path))
    harness.config.write_text(override_only_config(harness))

    def record_lines(is_managed: bool) -> list[str]:
        prefixes = tuple(f"{name}. " for name in NAMES)
        return [
            line
            for line in server.records("example.org")
            if line.startswith(prefixes) == is_managed and not line.startswith("_dnslb.")
        ]

    foreign_records = record_lines(is_managed=False)
    assert len(foreign_records) >= 500
    serial = server.serial("example.org")
    harness.start()
    harness.wait(lambda: harness.json("status")["role"] == "leader")
    try:
        up_ips_by_name = flip_endpoints(harness, random.Random(7), flip_count)
        expected_lines = {
            f"{name}. 60 IN A {address}" for name, ips in up_ips_by_name.items() for address in ips
        }
        harness.wait(
            lambda: (
                {" ".join(line.split()) for line in record_lines(is_managed=True)} == expected_lines
            )
        )
        assert harness.stop() == 0
    finally:
        harness.close()
    assert record_lines(is_managed=False) == foreign_records
    # How many flips meet in one update is a matter of the machine; they were many updates.
    assert server.serial("example.org") - serial > 10


def flip_endpoints(
    harness: DaemonHarness, rng: random.Random, flip_count: int
) -> dict[str, set[str]]:
    """Force endpoints up and down, and return those that are up in the end, by name."""
    up_ips_by_name: dict[str, set[str]] = {name: set() for name in NAMES}
    flips = [(name, j) for name in NAMES for j in range(1, 5)]
    flips += [(rng.choice(NAMES), rng.randint(1, 4)) for _ in range(flip_count)]

    def apply_flips(batch: list[tuple[str, int]]) -> None:
        client = Client(str(harness.socket), 30.0)
        for name, last_octet in batch:
            address = f"10.0.{NAMES.index(name)}.{last_octet}"
            # The last one stays: what happens without it is not what is tried here.
            command_kind = "force-down" if up_ips_by_name[name] > {address} else "force-up"
            up_ips_by_name[name] = (
                up_ips_by_name[name] - {address}
                if command_kind == "force-down"
                else up_ips_by_name[name] | {address}
            )
            body = {"kind": command_kind, "subjects": [address], "lb": name, "reason": "a test"}
            client.post("/commands", body, 30.0)

    with ThreadPoolExecutor(CLIENT_COUNT) as pool:
        batches = [
            [f for f in flips if NAMES.index(f[0]) % CLIENT_COUNT == n] for n in range(CLIENT_COUNT)
        ]
        list(pool.map(apply_flips, batches))
    return up_ips_by_name
