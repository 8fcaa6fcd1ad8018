"""Measures decoding 10,000 statuses, compared with `json.loads`, which only parses.

Run it by hand: ``python tests/bench/bench_codec.py``. Best of 30, in milliseconds.
"""

from __future__ import annotations

import contextlib
import json
import sys
import time
from collections import Counter
from collections.abc import Callable
from itertools import count
from pathlib import Path

from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.model.current_time import Now
from dnslb.sources.etcd.codec import KeyVersion
from dnslb.sources.etcd.source import AgentKeyReader, ReceivedValue
from dnslb.sources.receiver.codec import WireMonitors, encode_statuses, parse_monitors

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))


COUNT = 10_000


def best_time_ms(work: Callable[[], object], round_count: int = 30) -> float:
    times_s = []
    for _ in range(round_count):
        start_time = time.perf_counter()
        work()
        times_s.append(time.perf_counter() - start_time)
    return min(times_s) * 1e3


def make_etcd_readers(
    wire_monitors: WireMonitors, legacy_body: bytes
) -> tuple[Callable[[], object], ...]:
    """Reads what a healthd stored: always the same statuses, or two lists in turn."""
    now = Now(0.0, 0.0, 1e9)
    bodies = [legacy_body, legacy_body.replace(b"true", b"false", 1)]

    async def discard_report(report: object) -> None:
        """Discard the report."""

    def make_reader(values: list[bytes]) -> Callable[[], object]:
        key_reader = AgentKeyReader(
            "a", Counter(), lambda: (wire_monitors, True), lambda agent, error: None
        )
        revision_counter = count()

        def read() -> object:
            revision = next(revision_counter)
            value = values[revision % len(values)]
            with contextlib.suppress(StopIteration):  # it waits for nothing
                key_reader.handle_value(
                    discard_report,
                    ReceivedValue(KeyVersion("a", value, revision), now, is_age_unknown=False),
                ).send(None)
            return revision

        read()
        return read

    etcd_payloads = [b'{"Status":%b,"Time":%d}' % (bodies[i], 1_000_000_000 + i) for i in (0, 1)]
    newer_value = b'{"Status":%b,"Time":1000000030}' % bodies[0]
    return make_reader([etcd_payloads[0], newer_value]), make_reader(etcd_payloads)


def main() -> None:
    monitors = tuple(
        Monitor("http", f"10.0.{index // 250}.{index % 250}", 8080, path="/healthz")
        for index in range(COUNT)
    )
    wire_monitors = WireMonitors(MonitorList(monitors, tuple(range(COUNT))))
    votes = bytes([1]) * (COUNT - 1) + bytes([2])
    legacy_list = parse_monitors(wire_monitors.legacy_body, is_rich=False)
    rich_list = parse_monitors(wire_monitors.rich_body, is_rich=True)
    legacy_body = encode_statuses(legacy_list, votes, {COUNT - 1: Reason("refused")})
    rich = encode_statuses(rich_list, votes, {COUNT - 1: Reason("refused")})
    body_copy = bytes(bytearray(legacy_body))
    read_unchanged, read_changed = make_etcd_readers(wire_monitors, legacy_body)
    cases: list[tuple[str, Callable[[], object]]] = [
        ("json.loads, legacy body (baseline)", lambda: json.loads(legacy_body)),
        ("json.loads, rich body (baseline)", lambda: json.loads(rich)),
        (
            "parse and match, legacy by position",
            lambda: wire_monitors.match(legacy_body, is_rich=False),
        ),
        (
            "parse and match, legacy by address",
            lambda: wire_monitors.match(legacy_body, is_rich=False, trust_position=False),
        ),
        ("parse and match, rich by id", lambda: wire_monitors.match(rich, is_rich=True)),
        ("compare an unchanged body", lambda: legacy_body == body_copy),
        ("a value in etcd, only its Time is new", read_unchanged),
        ("a value in etcd, one status is new", read_changed),
        ("write legacy statuses", lambda: encode_statuses(legacy_list, votes, {})),
        ("write rich statuses", lambda: encode_statuses(rich_list, votes, {})),
        ("read a rich list", lambda: parse_monitors(wire_monitors.rich_body, is_rich=True)),
    ]
    print(f"{COUNT} statuses, legacy body {len(legacy_body)} bytes, rich body {len(rich)} bytes")
    for name, work in cases:
        print(f"{name:40}{best_time_ms(work):9.3f} ms")


if __name__ == "__main__":
    main()
