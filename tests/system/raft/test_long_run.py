"""During an hour of flapping endpoints, resource use levels off and the leader does not change."""

from __future__ import annotations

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

RUN_S = 3600.0
CHANGES_PER_S = 4
SAMPLE_COUNT = 60
ENDPOINTS = 24
# No cooldown: it would end the changes.
LB = "up-after = 0\ninterval = 1\ntimeout = 5"
GUARD = '[guard]\nmax-withdraw-total = "100%"\n'


class Usage(NamedTuple):
    """One member's resource use."""

    memory_bytes: int
    disk_bytes: int
    fd_count: int


def usage_of(cluster: Cluster, name: str) -> Usage:
    process = cluster[name].process
    assert process is not None
    proc_dir = Path("/proc") / str(process.pid)
    pages = int((proc_dir / "statm").read_text().split()[1])
    files = (cluster.directory / name).rglob("*")
    return Usage(
        pages * os.sysconf("SC_PAGE_SIZE"),
        sum(path.stat().st_size for path in files if path.is_file()),
        len(list((proc_dir / "fd").iterdir())),
    )


@pytest.mark.soak
def test_resource_use_levels_off_during_an_hour_of_changes(
    named: StartNamed, tmp_path: Path, make_cluster: Callable[..., Cluster]
) -> None:
    dns_setup = BindSetup(tmp_path, named)
    cluster = make_cluster(publisher=dns_setup.toml + GUARD, endpoints=ENDPOINTS, lb=LB)
    cluster.bootstrap()
    cluster.wait(lambda: len(dns_setup.values("www.example.org")) == ENDPOINTS)
    leader = cluster.leader()
    term = cluster.status(leader)["term"]
    rng = random.Random(1)
    down_indexes: list[int] = []
    usages: dict[str, list[Usage]] = {name: [] for name in cluster.member_hosts}
    started_at = time.monotonic()
    for sample in range(1, SAMPLE_COUNT + 1):
        while time.monotonic() < started_at + sample * RUN_S / SAMPLE_COUNT:
            if len(down_indexes) >= ENDPOINTS // 4:
                cluster.endpoints[down_indexes.pop(0)].up()
            else:
                index = rng.choice([i for i in range(ENDPOINTS) if i not in down_indexes])
                cluster.endpoints[index].down()
                down_indexes.append(index)
            time.sleep(1 / CHANGES_PER_S)
        for name, samples in usages.items():
            samples.append(usage_of(cluster, name))
        print({name: samples[-1] for name, samples in usages.items()})
    assert (cluster.leader(), cluster.status(leader)["term"]) == (leader, term)
    for samples in usages.values():
        half = len(samples) // 2
        for kind in range(len(Usage._fields)):
            earlier_peak = max(usage[kind] for usage in samples[half // 2 : half])
            assert max(usage[kind] for usage in samples[half:]) <= 1.2 * earlier_peak, (
                Usage._fields[kind]
            )
