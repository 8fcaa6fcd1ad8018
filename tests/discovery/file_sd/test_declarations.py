"""Parsing a file of names costs what has changed in it, and no value can make that unbounded."""

import json
import random
import unicodedata

import pytest

from dnslb.discovery.file_sd import declarations, targets
from dnslb.discovery.file_sd.declarations import DeclarationParser
from dnslb.discovery.file_sd.targets import FileText
from dnslb.errors import InvalidValue
from dnslb.net.system import yaml_nodes

PATH = "names.json"


def group(label, target="192.0.2.1:80", **labels):
    return {"targets": [target], "labels": {"name": f"{label}.example.org", **labels}}


def parse(parser, groups, indent=None):
    warnings = []
    return parser.parse(
        PATH, [FileText(PATH, json.dumps(groups, indent=indent))], warnings.append
    ), warnings


def test_only_changed_groups_are_parsed_again(monkeypatch):
    parser = DeclarationParser()
    groups = [group(f"n{i}") for i in range(20)]
    parse(parser, groups)
    parsed_targets = []
    parse_target = targets._parse_target
    monkeypatch.setattr(
        targets, "_parse_target", lambda text: parsed_targets.append(text) or parse_target(text)
    )
    objects, _ = parse(parser, [group("new", "192.0.2.2:80"), *groups])
    assert len(objects) == 21
    assert parsed_targets == ["192.0.2.2:80"]


@pytest.mark.parametrize("indent", [None, 1, "\t"])
def test_result_and_line_numbers_do_not_depend_on_earlier_versions(indent):
    candidates = [
        *(group(label) for label in "abc"),
        group("a", "192.0.2.2:80"),
        group("a", namespace="shop"),
        group("d", "no target"),
        group("e", site="Köln"),
        {"targets": []},
        None,
    ]
    rng = random.Random(1)
    parser = DeclarationParser()
    for _ in range(15):
        groups = rng.choices(candidates, k=rng.randrange(7))
        assert parse(parser, groups, indent) == parse(DeclarationParser(), groups, indent)


def test_line_number_is_right_after_text_that_is_not_ascii():
    lines = [json.dumps(group(label, note="Köln ☃"), ensure_ascii=False) for label in "abc"]
    parser = DeclarationParser()
    parser.parse(PATH, [FileText(PATH, "[" + ",\n".join(lines) + "]")], pytest.fail)
    lines.insert(2, json.dumps(group("d", "no target")))
    objects = parser.parse(PATH, [FileText(PATH, "[" + ",\n".join(lines) + "]")], pytest.fail)
    assert [obj.error.partition(" ")[0] for obj in objects] == ["", "", f"{PATH}:3:", ""]


@pytest.mark.parametrize("ending", ["", ",]", "] x", ', {"a": 01}]', ', "a\tb"]'])
def test_invalid_json_is_refused_although_its_groups_are_known(ending):
    parser = DeclarationParser()
    parse(parser, [group("a")])
    with pytest.raises(InvalidValue, match="invalid JSON"):
        parser.parse(PATH, [FileText(PATH, f"[{json.dumps(group('a'))}{ending}")], pytest.fail)


def test_limit_on_values_counts_the_unchanged_groups_too(monkeypatch):
    monkeypatch.setattr(declarations, "NODES_MAX", 20)
    parser = DeclarationParser()
    parse(parser, [group("a"), group("b")])
    with pytest.raises(InvalidValue, match="more than 20 values"):
        parse(parser, [group("a"), group("b"), group("c")])


@pytest.mark.parametrize("label", ["site", "name", "address", "namespace", "priority"])
def test_long_label_is_refused_before_it_is_normalized_or_quoted(monkeypatch, label):
    normalize = unicodedata.normalize
    lengths = []
    monkeypatch.setattr(
        unicodedata,
        "normalize",
        lambda form, text: lengths.append(len(text)) or normalize(form, text),
    )
    objects, warnings = parse(DeclarationParser(), [group("a", **{label: "\ufdfa" * 3000})])
    messages = [warning.text for warning in warnings] + [obj.error for obj in objects if obj.error]
    assert [len(message) < 300 for message in messages] == [True]
    assert not any(lengths)
    assert [obj.targets != () for obj in objects] == {"site": [True], "name": []}.get(
        label, [False]
    )


@pytest.mark.parametrize("readings_in_time", [2, 10, 12])
def test_parsing_ends_at_its_deadline(monkeypatch, readings_in_time):
    readings = iter([0.0] * readings_in_time)
    monkeypatch.setattr(yaml_nodes, "thread_cpu_s", lambda: next(readings, 21.0))
    with pytest.raises(InvalidValue, match="json:1: parsing the file takes more than 20 s"):
        parse(DeclarationParser(), [group("a")])
