"""Builds a long journal from one recorded hour of churn.

Simulating a week would take hours. Each copy of the hour has later times, and its own addresses and
preview names. The embedded states are copied unchanged, because they have a checksum.
"""

from __future__ import annotations

import gzip
import re
from pathlib import Path

from dnslb.journal.files import list_journal_files, read_raw_lines
from dnslb.journal.reader import readable_files
from tests.churn.simulated import run_simulated_churn
from tests.churn.workload import STABLE_ADDRESS

HOUR_S = 3600
ROUNDS_PER_HOUR = 30
HOURS_MAX = 250
"""The hour is the second byte of the addresses."""
_ROUND_S = 118
"""With the startup, the rounds take just under an hour."""
_VARYING = re.compile(
    rb'"state":\{"format".*'  # Matched only to be skipped.
    rb"|(?P<wall>(?<![\d.])1\d{9}(?=\.\d))"
    rb"|(?P<address>127\.2\.\d+\.\d+)"
    rb"|(?P<preview>preview-)"
)


def record_hour(directory: Path) -> Path:
    """Simulate an hour of one instance, and return its journal."""
    run_simulated_churn(directory, 1, ROUNDS_PER_HOUR, _ROUND_S, interval_s=5)
    (journal,) = directory.glob("state/*/journal")
    return journal


def repeat_hour(source: Path, target: Path, hour_count: int) -> float:
    """Write the journal of ``hour_count`` consecutive hours, and return when it ends."""
    templates = [_to_template(b"".join(read_raw_lines(p))) for p in list_journal_files(source)]
    target.mkdir()
    file_count = hour_count * len(templates)
    for number in range(1, file_count + 1):
        hour, index = divmod(number - 1, len(templates))
        data = _fill(templates[index], hour)
        if number < file_count:
            (target / f"{number:08}.jsonl.gz").write_bytes(gzip.compress(data, compresslevel=1))
        else:
            (target / f"{number:08}.jsonl").write_bytes(data)
    return readable_files(source)[0].header.wall + hour_count * HOUR_S


def _to_template(data: bytes) -> list[bytes]:
    """Split a file, so that the parts that vary are at the odd indexes."""
    parts = []
    position = 0
    for match in _VARYING.finditer(data):
        if match.lastgroup and match[0] != STABLE_ADDRESS.encode():
            parts += data[position : match.start()], match[0]
            position = match.end()
    return [*parts, data[position:]]


def _fill(template: list[bytes], hour: int) -> bytes:
    replacements = {part: _in_hour(part, hour) for part in set(template[1::2])}
    parts = template.copy()
    parts[1::2] = map(replacements.__getitem__, template[1::2])
    return b"".join(parts)


def _in_hour(part: bytes, hour: int) -> bytes:
    if part.isdigit():
        return b"%d" % (int(part) + hour * HOUR_S)
    if part == b"preview-":
        return b"preview-%d-" % hour
    return part.replace(b"127.2.", b"127.%d." % (2 + hour), 1)
