"""Measures what small changes cost beside many names, with BIND.

    python -m tests.bench.bench_small_changes [--baseline WHEEL] [--names N] [--discovered]

Each name has two HTTP checks of its own, which run every 30 s and are part of the idle CPU.
Configured names are reloaded unchanged; with ``--discovered``, names are added to a targets file.
Each step is shown less the idle CPU before it, and less that after it. If the two differ much, the
machine is too busy for this benchmark.

Goals: an unchanged reload leaves no lasting cost, and a name beside 5,000 costs 1 CPU-second.
"""

from __future__ import annotations

import argparse
import json
import signal
import sys
import tempfile
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

import trio

from tests.bench.side_by_side.baseline import add_baseline_option, with_baselines
from tests.bench.side_by_side.figures import render_text_table
from tests.bench.side_by_side.programs import cpu_s
from tests.churn.processes import Single, WebServers, running
from tests.churn.workload import DOMAIN

ADDRESSES = {"127.2.0.1", "127.2.0.2"}
POLICY_TOML = "interval = 30\n"
IDLE_S = 30
"""One check interval."""
SETTLE_S = 120
"""Time for the work that follows the first publication: verification, alerts and the journal."""
REPETITIONS = 5
PUBLICATION_S_MAX = 600


class Instance(Single):
    """May transfer the zone, so that a complete read does not query every name."""

    transfer_acl = 'key "dnslb-key"'


class Benchmark:
    def __init__(self, directory: Path, name_count: int) -> None:
        servers = WebServers()
        servers.addresses = ADDRESSES
        self.programs: list[Single] = []
        self.rows: list[list[str]] = []
        self._urls = [f"http://{address}:{servers.port}/" for address in sorted(ADDRESSES)]
        self._names = [f"n{index}.{DOMAIN}" for index in range(name_count)]
        self._targets_file = directory / "names.json"
        self._idle_cores: list[float] = []

    def configured_tables(self) -> str:
        settings = f"endpoints = {json.dumps(self._urls)}\n{POLICY_TOML}"
        return "".join(f'[lb."{name}"]\nhost-header = "{name}"\n{settings}' for name in self._names)

    def discover_table(self) -> str:
        self._write_targets()
        limits = "max-names = 20000\nmax-names-per-namespace = 20000\n"
        return f'[discover."{DOMAIN}"]\nfrom = "{self._targets_file}"\n{limits}{POLICY_TOML}'

    def _write_targets(self) -> None:
        groups = [{"targets": self._urls, "labels": {"name": name}} for name in self._names]
        new_file = self._targets_file.with_suffix(".new")
        new_file.write_text(json.dumps(groups))
        new_file.replace(self._targets_file)

    async def run(self, is_discovered: bool) -> None:
        await trio.sleep(5)
        for name in self._names[::20]:
            await self._wait_published(name)
        await trio.sleep(SETTLE_S)
        await self._measure_idle("idle")
        if is_discovered:
            await self._measure_step("add a name", self._add_name)
            return
        await self._measure_step("drain and clear", self._drain_and_clear)
        await self._post("reload", {})
        await trio.sleep(IDLE_S)
        await self._measure_idle("idle, after an unchanged reload")
        await self._measure_step("drain and clear, after it", self._drain_and_clear)

    async def _cpu_during(self, step: Callable[[], Awaitable[None]], count: int) -> list[float]:
        pids = [program.member_pids[0] for program in self.programs]
        start_s = [*map(cpu_s, pids)]
        for _ in range(count):
            await step()
        return [cpu_s(pid) - used_s for pid, used_s in zip(pids, start_s, strict=True)]

    async def _measure_idle(self, title: str) -> None:
        old_counts = {program: program.soa_query_count() for program in self.programs}
        start_time = trio.current_time()
        used = await self._cpu_during(partial(trio.sleep, IDLE_S), 1)
        elapsed_s = trio.current_time() - start_time
        self._idle_cores = [used_s / elapsed_s for used_s in used]
        rates = ((p.soa_query_count() - count) / elapsed_s for p, count in old_counts.items())
        self._add_row(f"{title}: SOA queries", [f"{rate:.0f} per second" for rate in rates])
        self._add_row(title, [f"{cores:.1%} of a core" for cores in self._idle_cores])

    async def _measure_step(self, title: str, step: Callable[[], Awaitable[None]]) -> None:
        async def paced_step() -> None:
            # All repetitions together take whole check intervals, like the idle measurement.
            end_time = trio.current_time() + 2 * IDLE_S / REPETITIONS
            await step()
            await trio.sleep_until(end_time)

        start_time = trio.current_time()
        used = await self._cpu_during(paced_step, REPETITIONS)
        elapsed_s = trio.current_time() - start_time
        self._add_row(f"{title}, including idle CPU", [_per_repetition(s) for s in used])
        # The idle CPU can exceed the step's own cost, and drifts with the machine's load.
        idle_cores = {"earlier": self._idle_cores}
        await self._measure_idle("idle again")
        idle_cores["later"] = self._idle_cores
        for period, cores in idle_cores.items():
            net = (s - share * elapsed_s for s, share in zip(used, cores, strict=True))
            self._add_row(f"{title}, less the {period} idle CPU", [*map(_per_repetition, net)])

    def _add_row(self, title: str, cells: list[str]) -> None:
        self.rows.append([title, *cells])
        print(f"{title}: {', '.join(cells)}", file=sys.stderr)

    async def _add_name(self) -> None:
        self._names.append(f"n{len(self._names)}.{DOMAIN}")
        self._write_targets()
        await self._wait_published(self._names[-1])

    async def _drain_and_clear(self) -> None:
        target = {"subjects": [min(ADDRESSES)], "lb": self._names[0], "reason": "benchmark"}
        for kind in ("drain", "clear"):
            await self._post("commands", {"kind": kind, **target})
            await trio.sleep(1)

    async def _post(self, path: str, body: object) -> None:
        for program in self.programs:
            status, response = await program.request(program.members[0], path, body)
            if status != 200:
                raise SystemExit(f"{program.title}: {response}")

    async def _wait_published(self, name: str) -> None:
        with trio.fail_after(PUBLICATION_S_MAX):
            while any(p.resolve(name) != ADDRESSES for p in self.programs):  # noqa: ASYNC110
                await trio.sleep(0.5)


def _per_repetition(used_s: float) -> str:
    return f"{used_s / REPETITIONS:.2f} CPU-s"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    add_baseline_option(parser)
    parser.add_argument("--names", type=int, default=2000)
    parser.add_argument("--discovered", action="store_true")
    options = parser.parse_args()
    if not 1 <= options.names <= 9000:
        parser.error("--names must be between 1 and 9000")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))
    with (
        tempfile.TemporaryDirectory(prefix="dnslb-changes-") as name,
        with_baselines([Instance], options.baseline) as classes,
    ):
        benchmark = Benchmark(Path(name), options.names)
        tables = benchmark.discover_table() if options.discovered else benchmark.configured_tables()
        with running(classes, Path(name), tables) as benchmark.programs:
            trio.run(benchmark.run, options.discovered)
    header = [f"{options.names} names", *(program.title for program in benchmark.programs)]
    print(render_text_table([header, *benchmark.rows]))


if __name__ == "__main__":
    main()
