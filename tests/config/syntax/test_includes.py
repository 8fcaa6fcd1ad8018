"""``include``: which files are read, how they are merged, and where their errors point."""

import errno
import os
from pathlib import Path

import pytest

from dnslb.config.syntax import includes, toml
from tests.config.loading import ConfigLoader

MAIN = 'include = ["conf.d/*.toml"]\n'


def site(name: str, endpoint: str = "tcp://192.0.2.1:80") -> str:
    return f'[lb."{name}.example"]\nendpoints = ["{endpoint}"]\n'


def write(directory: Path, name: str, content: str | bytes) -> Path:
    path = directory / name
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content.encode() if isinstance(content, str) else content)
    return path


def names(loader: ConfigLoader, main: str = MAIN) -> list[str]:
    return [lb.name.removesuffix(".example") for lb in loader.load(main).loadbalancers]


def test_split_configuration_equals_the_combined_one(loader, tmp_path):
    servers = '[servers.web]\nweb1 = ["tcp://192.0.2.9:80"]\n'
    write(tmp_path, "host.toml", "port = 9\n[guard]\nwindow = 5\n")
    write(tmp_path, "conf.d/b.toml", '[lb]\n"b.example" = ["web"]\n')
    write(tmp_path, "conf.d/a.toml", '[lb]\n"a.example" = ["tcp://192.0.2.1:80"]\n')
    guard = '[guard]\nmax-withdraw-total = "10%"\n'
    split = loader.load(f'include = ["host.toml", "conf.d/*.toml"]\n{guard}{servers}{site("z")}')
    combined = loader.load(
        f"port = 9\n{guard}window = 5\n{servers}{site('z')}{site('a')}{site('b', 'web')}"
    )
    assert split == combined
    assert split.digest == combined.digest


def test_errors_name_their_own_file_and_line(loader, tmp_path):
    write(tmp_path, "conf.d/a.toml", f"\n\n{site('a')}tll = 5\n")
    write(tmp_path, "conf.d/b.toml", f'port = "x"\n{site("b", "dns:/x")}')
    places = [problem.split(": ")[0] for problem in loader.problems(f"{MAIN}debug = 7\n")]
    assert places == ["conf.d/a.toml:5", "conf.d/b.toml:1", "conf.d/b.toml:3", "dnslb.toml:2"]


def test_syntax_errors_of_all_files_are_reported(loader, tmp_path):
    write(tmp_path, "conf.d/a.toml", "\n[lb\n")
    write(tmp_path, "conf.d/b.toml", site("b").encode("utf-16"))
    first, second = sorted(loader.problems(MAIN))
    assert first.startswith("conf.d/a.toml:2: invalid TOML")
    assert second == "conf.d/b.toml: contains NUL bytes; save the file as UTF-8"


@pytest.mark.parametrize(
    ("main", "included", "key"),
    [
        ("port = 1\n", "port = 1\n", "port"),
        (site("a"), '[lb."a.example"]\nttl = 5\n', 'lb."a.example"'),
        ('provider = "file"\n', '[provider.a]\ntype = "file"\n', "provider"),
    ],
)
def test_key_in_two_files_is_an_error_that_names_both(loader, tmp_path, main, included, key):
    write(tmp_path, "conf.d/a.toml", included)
    expected = f"conf.d/a.toml:1: {key}: is also set in dnslb.toml:2; keep it in one file"
    assert expected in loader.problems(MAIN + main)


def test_unknown_server_lists_its_uses_in_each_file(loader, tmp_path):
    write(tmp_path, "conf.d/a.toml", site("a", "web"))
    write(tmp_path, "conf.d/b.toml", site("b", "web"))
    (problem,) = loader.problems(f'{MAIN}[servers.app]\napp1 = ["192.0.2.9"]\n')
    assert "(used in conf.d/a.toml:2" in problem
    assert "conf.d/b.toml:2)" in problem


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ('["host.toml"]', "include[0]: cannot read host.toml (no such file or directory)"),
        ('"confd/*.toml"', "include: cannot read confd (no such file or directory)"),
        ('["conf.d"]', "include[0]: cannot read conf.d (is a directory)"),
        ('["conf.d/**/*.toml"]', "** is not supported"),
        ("[1]", "include[0]: expected a list of files or patterns"),
        ('[""]', "include[0]: expected a list of files or patterns"),
        ('["a\\u0000"]', "include[0]: expected a list of files or patterns"),
    ],
)
def test_unusable_entry_is_an_error_at_its_line(loader, tmp_path, value, expected):
    (tmp_path / "conf.d").mkdir()
    (problem,) = loader.problems(f"\ninclude = {value}\n")
    assert problem.startswith("dnslb.toml:2: include")
    assert expected in problem


def test_unreadable_directory_is_not_taken_for_an_empty_one(loader, tmp_path, monkeypatch):
    write(tmp_path, "conf.d/a.toml", site("a"))

    def deny(path):  # Permissions do not stop root, as which the tests may run.
        raise PermissionError(errno.EACCES, "Permission denied", str(path))

    monkeypatch.setattr(os, "listdir", deny)
    assert loader.problems(MAIN) == [
        "dnslb.toml:1: include[0]: cannot read conf.d (permission denied)"
    ]


def test_broken_link_is_an_error(loader, tmp_path):
    (tmp_path / "conf.d").mkdir()
    (tmp_path / "conf.d/a.toml").symlink_to("gone")
    (problem,) = loader.problems(MAIN)
    assert problem.endswith("cannot read conf.d/a.toml (no such file or directory)")


def test_file_name_that_is_not_text_is_an_error(loader, tmp_path):
    write(tmp_path, os.fsdecode(b"conf.d/m\xfcller.toml"), site("a"))
    (problem,) = loader.problems(MAIN)
    assert problem.isascii()
    assert problem.endswith("has an unprintable name; rename it")


def test_pattern_without_matches_is_a_warning(loader, tmp_path):
    write(tmp_path, "conf.d/a.conf", site("a"))
    assert "dnslb.toml:1: include[0]: conf.d/*.toml matches no file" in loader.warnings(MAIN)


def test_included_file_cannot_include(loader, tmp_path):
    write(tmp_path, "conf.d/a.toml", 'include = ["b.toml"]\n')
    assert loader.problems(MAIN) == [
        "conf.d/a.toml:1: include: an included file cannot include others; list them in dnslb.toml"
    ]


@pytest.mark.parametrize("table", [site("a"), "[lb]\n", "[guard]\n"])
def test_include_below_a_table_header_is_called_misplaced(loader, table):
    (problem,) = loader.problems(table + MAIN)
    assert problem.endswith("this is a top-level key; move it above the first [table] header")


def test_default_in_one_customers_file_warns_that_it_applies_to_all(loader, tmp_path):
    write(tmp_path, "conf.d/a.toml", f"ttl = 7\n{site('a')}")
    write(tmp_path, "conf.d/b.toml", site("b"))
    expected = "conf.d/a.toml:1: ttl: is the default for the names of all files"
    assert any(warning.startswith(expected) for warning in loader.warnings(MAIN))


def test_secret_warning_depends_on_the_file_that_holds_the_secret(loader, tmp_path):
    secret_file = write(tmp_path, "conf.d/a.toml", 'etcd-password = "geheim"\n')
    main = f'{MAIN}etcd = ["https://192.0.2.1:2379"]\netcd-user = "u"\nagents = ["a"]\n'
    for mode, is_expected in ((0o600, False), (0o644, True)):
        secret_file.chmod(mode)
        assert any("world-readable" in text for text in loader.warnings(main)) is is_expected


@pytest.mark.parametrize("pattern", ["conf.d/*.toml", "conf.d/*"])
def test_leftovers_of_editors_and_packages_are_skipped(loader, tmp_path, pattern):
    write(tmp_path, "conf.d/a.toml", b"\xef\xbb\xbf" + site("a").replace("\n", "\r\n").encode())
    for name in ("a.toml~", "#a.toml#", ".a.toml.swp", "._a.toml", "a.toml.bak", "a.toml.dpkg-old"):
        write(tmp_path, f"conf.d/{name}", site("a"))
    (tmp_path / "conf.d/.#a.toml").symlink_to("user@host.123")
    (tmp_path / "conf.d/archive.toml").mkdir()
    assert names(loader, f'include = ["{pattern}"]') == ["a"]


def test_file_is_read_once_however_often_it_matches(loader, tmp_path):
    (tmp_path / "alias.toml").symlink_to(write(tmp_path, "a.toml", site("a")))
    assert names(loader, f'include = ["a.toml", "*.toml"]\n{site("z")}') == ["z", "a"]


def test_directories_may_have_wildcards(loader, tmp_path):
    write(tmp_path, "customers/b/lb.toml", site("b"))
    write(tmp_path, "customers/a/lb.toml", site("a"))
    write(tmp_path, "customers/c/notes.txt", "")
    write(tmp_path, "customers/README", "")
    assert names(loader, 'include = ["customers/*/lb.toml"]') == ["a", "b"]


def test_brackets_in_the_main_files_directory_are_no_pattern(tmp_path):
    write(tmp_path, "[prod]/conf.d/a.toml", site("a"))
    assert names(ConfigLoader(tmp_path / "[prod]")) == ["a"]


def test_kubernetes_volume_that_is_updated_during_the_read_is_read_again(
    loader, tmp_path, monkeypatch
):
    volume = tmp_path / "conf.d"
    for version, texts in {"..1": ("", site("moved")), "..2": (site("moved"), "")}.items():
        for name, text in zip(("a.toml", "b.toml"), texts, strict=True):
            write(volume, f"{version}/{name}", text)
    (volume / "..data").symlink_to("..1")
    (volume / "..data_tmp").symlink_to("..2")
    for name in ("a.toml", "b.toml"):
        (volume / name).symlink_to(f"..data/{name}")

    def read_then_update(path, budget):
        document = toml.read_document(path, budget)
        if path.endswith("a.toml") and (volume / "..data_tmp").exists():
            (volume / "..data_tmp").replace(volume / "..data")
        return document

    monkeypatch.setattr(includes, "read_document", read_then_update)
    assert names(loader, 'include = ["conf.d/*"]') == ["moved"]


@pytest.mark.parametrize(
    ("content", "expected"),
    [
        ("#" * (toml.FILE_BYTES_MAX // 2), "is larger than 4 MiB"),
        (f"x = [{'[],' * (toml.CONTAINERS_MAX // 2)}]", "has more than 200000 tables and lists"),
    ],
    ids=["bytes", "containers"],
)
def test_size_limits_cover_all_files_together(loader, tmp_path, content, expected):
    for name in "abc":
        write(tmp_path, f"conf.d/{name}.toml", content)
    (problem,) = loader.problems(MAIN)
    assert problem.startswith(f"conf.d/b.toml: with this file, the configuration {expected}")
