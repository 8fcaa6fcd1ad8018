"""Parses the Prometheus text format into samples."""

from prometheus_client.parser import text_string_to_metric_families

from dnslb.control.metrics.families import BuildInfo
from tests.doubles.operations import NOW

BUILD_INFO = BuildInfo("0.1.0", "singleton", "file", "here", NOW.advanced_by(-60))
type Samples = dict[str, dict[tuple[str, ...], float]]


def parse_samples(text: str) -> Samples:
    samples_by_name: Samples = {}
    # The parser appends _total to what is called a counter; it is names that are looked at here.
    for family in text_string_to_metric_families(text.replace(" counter\n", " gauge\n")):
        for sample in family.samples:
            samples_by_name.setdefault(sample.name, {})[tuple(sample.labels.values())] = (
                sample.value
            )
    return samples_by_name
