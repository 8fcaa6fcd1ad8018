"""Metric types and their encoding in the Prometheus text format 0.0.4.

prometheus_client is not used because it appends ``_total`` to every counter, which would rename the
counters inherited from the Go program.
"""

import math
import re
from bisect import bisect_left
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Literal

from dnslb.model.caches import clearable_cache

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"
LINES_PER_CHUNK_MAX = 1000
type MetricType = Literal["counter", "gauge"]
_NAME = re.compile(r"[a-zA-Z_:][a-zA-Z0-9_:]*")
_LABEL_ESCAPES = str.maketrans({"\\": r"\\", '"': r"\"", "\n": r"\n"})
_HELP_ESCAPES = str.maketrans({"\\": r"\\", "\n": r"\n"})


@dataclass(frozen=True, slots=True)
class Family:
    """A counter or gauge with all its samples.

    Raises ValueError for an invalid metric or label name.
    """

    name: str
    kind: MetricType
    help: str
    label_names: tuple[str, ...] = ()
    values_by_labels: Mapping[tuple[str, ...], float] = field(default_factory=dict)
    """The value for each tuple of label values; the key is () for a metric without labels."""

    def __post_init__(self) -> None:
        for name in (self.name, *self.label_names):
            if not _NAME.fullmatch(name):
                raise ValueError(f"invalid metric or label name {name!r}")

    def pieces(self) -> Iterator[str]:
        """Yield the metric's text in chunks that each take a millisecond or two to produce."""
        yield _metric_header(self.name, self.kind, self.help)
        lines: list[str] = []
        for labels, value in self.values_by_labels.items():
            lines.append(f"{self.name}{_labels(self.label_names, labels)} {format_number(value)}\n")
            if len(lines) >= LINES_PER_CHUNK_MAX:
                yield "".join(lines)
                lines.clear()
        yield "".join(lines)

    def text(self) -> str:
        return "".join(self.pieces())


class Histogram:
    """A mutable Prometheus histogram with a single owner.

    ``bucket_bounds`` are the buckets' upper bounds in ascending order; the +Inf bucket is implied.
    """

    def __init__(self, name: str, help_: str, bucket_bounds: tuple[float, ...]) -> None:
        if not _NAME.fullmatch(name) or list(bucket_bounds) != sorted(set(bucket_bounds)):
            raise ValueError(f"invalid histogram {name!r} with bounds {bucket_bounds}")
        self.name = name
        self._help = help_
        self._bucket_bounds = bucket_bounds
        self._bucket_counts = [0] * (len(bucket_bounds) + 1)
        self._sum = 0.0

    @property
    def count(self) -> int:
        return sum(self._bucket_counts)

    def observe(self, value: float) -> None:
        """Record one observation, in the unit of the metric."""
        self._bucket_counts[bisect_left(self._bucket_bounds, value)] += 1
        self._sum += value

    def pieces(self) -> Iterator[str]:
        yield self.text()

    def text(self) -> str:
        lines = [_metric_header(self.name, "histogram", self._help)]
        total = 0
        for bound, count in zip((*self._bucket_bounds, math.inf), self._bucket_counts, strict=True):
            total += count
            lines.append(f'{self.name}_bucket{{le="{format_number(bound)}"}} {total}\n')
        lines.append(f"{self.name}_sum {format_number(self._sum)}\n{self.name}_count {total}\n")
        return "".join(lines)


def format_number(value: float) -> str:
    """Format a sample value: whole numbers without a fraction, and infinities and NaN by name."""
    if type(value) is int:
        return str(value)
    if math.isinf(value):
        return "+Inf" if value > 0 else "-Inf"
    if math.isnan(value):
        return "NaN"
    return str(int(value)) if value == int(value) and abs(value) < 1e15 else repr(float(value))


def escape_label(value: str) -> str:
    """Escape a label value for the text format."""
    return value if value.isalnum() else value.translate(_LABEL_ESCAPES)


def _metric_header(name: str, kind: str, help_: str) -> str:
    return f"# HELP {name} {help_.translate(_HELP_ESCAPES)}\n# TYPE {name} {kind}\n"


@clearable_cache(16_384)  # Cached, because several metrics share the same endpoint labels.
def _labels(names: tuple[str, ...], values: tuple[str, ...]) -> str:
    if not names:
        return ""
    pairs = zip(names, values, strict=True)
    return "{" + ",".join(f'{name}="{escape_label(value)}"' for name, value in pairs) + "}"
