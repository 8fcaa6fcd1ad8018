"""During an hour of flapping endpoints, resource use levels off and the leader does not change."""

import os
import random
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.system.provider_setups import BindSetup
from tests.system.raft.harness import Cluster
from tests.system.servers.named import StartNamed

pytestmark = pytest.mark.slow

RUN_DURATION_S = 3600.0
CHANGES_PER_S = 4
SAMPLE_COUNT = 60
ENDPOINT_COUNT = 24
# No cooldown: it would end the changes.
LB = "up-after = 0\ninterval = 1\ntimeout = 5"
GUARD_TOML = '[guard]\nmax-withdraw-total = "100%"\n'


class ResourceUsage(NamedTuple):
    """One member's resource use."""

    memory_bytes: int
    disk_bytes: int
    fd_count: int


def measure_resource_usage(cluster: Cluster, name: str) -> ResourceUsage:
    process = cluster[name].process
    assert process is not None
    proc_dir = Path("/proc") / str(process.pid)
    resident_pages = int((proc_dir / "statm").read_text().split()[1])
    files = (cluster.directory / name).rglob("*")
    return ResourceUsage(
        resident_pages * os.sysconf("SC_PAGE_SIZE"),
        sum(path.stat().st_size for path in files if path.is_file()),
        len(list((proc_dir / "fd").iterdir())),
    )


@pytest.mark.soak
def test_resource_use_levels_off_during_an_hour_of_changes(
    start_named: StartNamed, tmp_path: Path, make_cluster: Callable[..., Cluster]
) -> None:
    dns_setup = BindSetup(tmp_path, start_named)
    cluster = make_cluster(
        provider_toml=dns_setup.toml + GUARD_TOML, endpoints=ENDPOINT_COUNT, lb=LB
    )
    cluster.bootstrap()
    cluster.wait(lambda: len(dns_setup.values("www.example.org")) == ENDPOINT_COUNT)
    leader = cluster.leader()
    term = cluster.status(leader)["term"]
    rng = random.Random(1)
    down_indexes: list[int] = []
    samples_by_member: dict[str, list[ResourceUsage]] = {name: [] for name in cluster.hosts_by_name}
    started_at = time.monotonic()
    for sample_number in range(1, SAMPLE_COUNT + 1):
        while time.monotonic() < started_at + sample_number * RUN_DURATION_S / SAMPLE_COUNT:
            if len(down_indexes) >= ENDPOINT_COUNT // 4:
                cluster.endpoints[down_indexes.pop(0)].up()
            else:
                index = rng.choice([i for i in range(ENDPOINT_COUNT) if i not in down_indexes])
                cluster.endpoints[index].down()
                down_indexes.append(index)
            time.sleep(1 / CHANGES_PER_S)
        for name, samples in samples_by_member.items():
            samples.append(measure_resource_usage(cluster, name))
        print({name: samples[-1] for name, samples in samples_by_member.items()})
    assert (cluster.leader(), cluster.status(leader)["term"]) == (leader, term)
    for samples in samples_by_member.values():
        midpoint = len(samples) // 2
        for field_index in range(len(ResourceUsage._fields)):
            earlier_peak = max(usage[field_index] for usage in samples[midpoint // 2 : midpoint])
            assert max(usage[field_index] for usage in samples[midpoint:]) <= 1.2 * earlier_peak, (
                ResourceUsage._fields[field_index]
            )
