"""The exposition format, checked with the parser of the official Prometheus client."""

import math

import pytest
from hypothesis import given, strategies as st
from prometheus_client.parser import text_string_to_metric_families

from dnslb.control.metrics.exposition import Family, Histogram, format_number

TEXT = st.text()


@pytest.mark.slow
@given(st.dictionaries(TEXT, st.floats(allow_nan=False)), TEXT)
def test_output_is_parsed_by_prometheus_client(samples: dict[str, float], help_: str) -> None:
    family = Family("some_name", "gauge", help_, ("label",), {(k,): v for k, v in samples.items()})
    (parsed_family,) = text_string_to_metric_families(family.text())
    assert (parsed_family.name, parsed_family.type) == ("some_name", "gauge")
    assert {s.labels["label"]: s.value for s in parsed_family.samples} == samples


@pytest.mark.slow
@given(TEXT, TEXT)
def test_two_labels_survive_round_trip(one: str, two: str) -> None:
    family = Family("some_name", "gauge", "", ("a", "b"), {(one, two): 1})
    (parsed_family,) = text_string_to_metric_families(family.text())
    assert parsed_family.samples[0].labels == {"a": one, "b": two}


def test_counter_is_rendered_with_help_type_and_sample() -> None:
    counter = Family("dnscontroller_errors_dns", "counter", "Errors.", (), {(): 3.0})
    assert counter.text() == (
        "# HELP dnscontroller_errors_dns Errors.\n"
        "# TYPE dnscontroller_errors_dns counter\n"
        "dnscontroller_errors_dns 3\n"
    )


@pytest.mark.parametrize("name", ["", "1a", "a b", "a-b", 'a"b', "a\nb", "é"])
def test_invalid_metric_or_label_name_is_rejected(name: str) -> None:
    with pytest.raises(ValueError, match="invalid metric or label name"):
        Family(name, "gauge", "")
    with pytest.raises(ValueError, match="invalid metric or label name"):
        Family("a", "gauge", "", (name,))
    with pytest.raises(ValueError, match="invalid histogram"):
        Histogram(name, "", (1.0,))


def test_numbers_are_formatted_in_prometheus_syntax() -> None:
    assert [format_number(v) for v in (0, 1.0, True, 1.5, 1e300, math.inf, -math.inf)] == [
        *("0", "1", "1", "1.5", "1e+300", "+Inf", "-Inf"),
    ]
    assert format_number(math.nan) == "NaN"
    assert float(format_number(1767225600.123456)) == 1767225600.123456


@pytest.mark.slow
@given(st.lists(st.floats(0, 20_000)))
def test_a_histogram_counts_up_to_each_bound(observed: list[float]) -> None:
    bounds = (20.0, 40.0, 10_240.0)
    histogram = Histogram("time_ms", "Time.", bounds)
    for value in observed:
        histogram.observe(value)
    (parsed_family,) = text_string_to_metric_families(histogram.text())
    counts_by_bound = {
        sample.labels["le"]: sample.value
        for sample in parsed_family.samples
        if sample.name == "time_ms_bucket"
    }
    assert counts_by_bound == {
        "20": sum(v <= 20 for v in observed),
        "40": sum(v <= 40 for v in observed),
        "10240": sum(v <= 10_240 for v in observed),
        "+Inf": len(observed),
    }
    totals_by_name = {s.name: s.value for s in parsed_family.samples if "le" not in s.labels}
    assert totals_by_name["time_ms_count"] == histogram.count == len(observed)
    assert totals_by_name["time_ms_sum"] == pytest.approx(sum(observed))


def test_bounds_must_ascend() -> None:
    for bounds in ((2.0, 1.0), (1.0, 1.0)):
        with pytest.raises(ValueError, match="invalid histogram"):
            Histogram("time_ms", "", bounds)
