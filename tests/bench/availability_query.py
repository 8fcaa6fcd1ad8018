"""Times one availability query of three members: ``availability_query.py JOURNAL SINCE UNTIL``.

It uses only what 0.6.0 has too, so that `bench_availability` can run it with either release. All
members have the same journal, so one response is computed and used twice. The output is JSON.
"""

from __future__ import annotations

import gc
import json
import sys
import time
from collections.abc import Mapping
from pathlib import Path

import trio

from dnslb.cli.main import GC_THRESHOLDS
from dnslb.control.history.queries import HistoryQueries
from dnslb.control.serializers import to_json
from dnslb.journal.queries import JournalArchive
from dnslb.model.election.cluster import MemberResponses


async def measure(journal: Path, since_wall: float, until_wall: float) -> dict[str, object]:
    peer_cpu_s = 0.0

    async def query_members(path: str, parameters: Mapping[str, str]) -> MemberResponses:
        nonlocal peer_cpu_s
        peer_start_s = time.process_time()
        reply = await HistoryQueries(JournalArchive(journal)).serve_peer_query(path, parameters)
        peer_cpu_s = time.process_time() - peer_start_s
        return MemberResponses({"m2": reply, "m3": reply}, {})

    start_s = time.process_time()
    queries = HistoryQueries(JournalArchive(journal), query_members)
    rows, warning = await queries.query_availability(since_wall, until_wall)
    to_json(rows)
    return {
        "queried_cpu_s": time.process_time() - start_s - peer_cpu_s,
        "peer_cpu_s": peer_cpu_s,
        "rows": len(rows),
        "outages": sum(row["outages"] for row in rows),
        "warning": warning,
    }


if __name__ == "__main__":
    gc.set_threshold(*GC_THRESHOLDS)
    print(json.dumps(trio.run(measure, Path(sys.argv[1]), *map(float, sys.argv[2:]))))
