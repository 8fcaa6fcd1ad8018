"""Prints what a release finds in a journal, as JSON: ``read_history.py JOURNAL WALL [BYTES_MAX]``.

It uses only what 0.6.0 has too, and fails on any line that the release cannot decode. With
``BYTES_MAX``, it then starts a new file and prunes the journal, as a restarted daemon does.
"""

from __future__ import annotations

import json
import sys
from pathlib import Path

import trio

from dnslb.control.history.queries import HistoryQueries
from dnslb.journal.codec.input_codec import EventDecoder
from dnslb.journal.codec.line_format import from_bytes
from dnslb.journal.files import JournalFileWriter, list_journal_files, read_raw_lines
from dnslb.journal.queries import JournalArchive
from dnslb.model.dns.records import Plan


async def read_history(journal: Path, at_wall: float) -> dict[str, object]:
    for path in list_journal_files(journal):
        decoder = EventDecoder(lambda zone, plan_id: Plan(zone, (), 0))
        for raw_line in read_raw_lines(path):
            decoder.decode(from_bytes(raw_line))
    archive = JournalArchive(journal)
    rows, _ = await HistoryQueries(archive).query_availability(0, at_wall)
    status, _ = archive.status_at(at_wall)
    return {
        "outages": [(row["lb"], row["address"], row["outages"]) for row in rows],
        "changes": [(change.id, change.state, change.after) for change in archive.changes(0)],
        "events": [entry.message for entry in archive.events(0)],
        "published": {name: view.published for name, view in status.loadbalancers.items()},
    }


if __name__ == "__main__":
    directory = Path(sys.argv[1])
    print(json.dumps(trio.run(read_history, directory, float(sys.argv[2]))))
    if sys.argv[3:]:
        JournalFileWriter(directory, int(sys.argv[3]), 1e9).rotate(0.0)
