"""A pattern as a discovery source: its files together are one list."""

import json
from pathlib import Path

import pytest

from dnslb.config.host_requirements import Requirement
from dnslb.discovery.file_sd.target_file import STABLE_POLLS, NameParser, TargetFile
from dnslb.discovery.file_sd.targets import read_targets
from dnslb.errors import InvalidValue
from dnslb.net.system.yaml_nodes import FILE_BYTES_MAX


def write_targets(path: Path, *hosts: str, **labels: str) -> None:
    path.write_text(json.dumps([{"targets": [f"{h}:80" for h in hosts], "labels": labels}]))


def hosts_of(source: Path) -> list[str]:
    return [entry.target.host for entry in read_targets(str(source))]


def test_targets_of_all_matching_files_are_listed_once(tmp_path):
    write_targets(tmp_path / "b.json", "192.0.2.2", "192.0.2.1")
    write_targets(tmp_path / "a.json", "192.0.2.1")
    write_targets(tmp_path / "idle.json")
    write_targets(tmp_path / ".a.json", "192.0.2.9")
    assert hosts_of(tmp_path / "*.json") == ["192.0.2.1", "192.0.2.2"]


def test_existing_file_with_brackets_in_its_name_is_no_pattern(tmp_path):
    write_targets(tmp_path / "web[1].json", "192.0.2.1")
    assert hosts_of(tmp_path / "web[1].json") == ["192.0.2.1"]


@pytest.mark.parametrize(
    ("pattern", "error"),
    [
        ("*.yaml", r"\*.yaml matches no file"),
        ("gone/*.json", "gone cannot be read: No such file"),
        ("*.json", r"b.json: invalid JSON \(unexpected end of file\)"),
    ],
)
def test_error_is_never_a_shorter_list(tmp_path, pattern, error):
    write_targets(tmp_path / "a.json", "192.0.2.1")
    (tmp_path / "b.json").write_text("[{")
    with pytest.raises(InvalidValue, match=error):
        hosts_of(tmp_path / pattern)


def test_size_limit_covers_all_files_together(tmp_path):
    for name in "ab":
        (tmp_path / f"{name}.json").write_text("[]" + " " * (FILE_BYTES_MAX // 2))
    with pytest.raises(InvalidValue, match=r"together, the files .* are larger than"):
        hosts_of(tmp_path / "*.json")


async def test_names_follow_the_files_and_none_matching_is_an_error(tmp_path):
    source = TargetFile(str(tmp_path / "*.json"), NameParser(), detects_truncation=True)

    async def poll() -> dict[str, int]:
        for _ in range(STABLE_POLLS - 1):
            await source.poll_entries()
        return {obj.hosts[0]: len(obj.targets) for obj in await source.poll_entries() or ()}

    write_targets(tmp_path / "a.json", "192.0.2.1", name="a.example")
    write_targets(tmp_path / "b.json", "192.0.2.2", name="a.example")
    assert await poll() == {"a.example": 2}
    write_targets(tmp_path / "c.json", "192.0.2.3", name="c.example")
    (tmp_path / "b.json").unlink()
    assert await poll() == {"a.example": 1, "c.example": 1}
    for path in tmp_path.iterdir():
        path.unlink()
    with pytest.raises(InvalidValue, match="matches no file"):
        await poll()
    assert "restore the files" in source.advice


def test_member_is_ready_once_a_file_matches(tmp_path):
    requirement = Requirement("files", f"{tmp_path}/*.json", "discover endpoints")
    assert requirement.unmet_reason() == f"{tmp_path}/*.json matches no file"
    write_targets(tmp_path / "a.json", "192.0.2.1")
    assert requirement.unmet_reason() is None
