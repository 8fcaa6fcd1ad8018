"""Builds Debian's packages of dnslb, with the libraries that the tests run with."""

import os
import re
import subprocess
import sys
import zipfile
from collections.abc import Iterator, Mapping, Sequence
from importlib.metadata import Distribution, PackageNotFoundError, distribution
from pathlib import Path

import pytest
from packaging.tags import parse_tag, sys_tags

from tests.isolation import MACHINE_ENVIRON
from tests.programs import require_program
from tests.repository import ROOT

BUILD_SCRIPT = "docs/deploy/debian/build"
PACKAGE_FILES_DIR = "usr/lib/dnslb/files"
PYTHON = Path(sys.base_prefix, "bin/python3.15")


def build_package(directory: Path, source: Path = ROOT, options: Sequence[str] = ()) -> Path:
    """Build the package of a source tree, or skip the test if that is not possible here."""
    environ = {"PATH": f"{PYTHON.parent}:/usr/bin:/bin:{os.environ['PATH']}"}
    dependencies = list(_installed_dependencies("dnslb"))
    # Otherwise the build needs wheels that only PyPI has, as it does with `tests/run --newest`.
    if _are_pinned_versions(dependencies, source):
        (wheel_dir := directory / "wheels").mkdir(parents=True)
        for dependency in dependencies:
            _build_wheel(dependency, wheel_dir)
        environ |= {"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": str(wheel_dir)}
    return _run_build(directory, source, options, environ)


def _run_build(
    directory: Path, source: Path, options: Sequence[str], own_environ: Mapping[str, str]
) -> Path:
    require_program("dh")
    # pip may need the machine's proxy or index.
    environ = {**MACHINE_ENVIRON, **own_environ, "DPKG_DEB_COMPRESSOR_TYPE": "none"}
    command = [source / BUILD_SCRIPT, *options, directory]
    result = subprocess.run(command, env=environ, capture_output=True, text=True, check=False)
    if "use a relocatable Python" in result.stderr:
        pytest.skip(result.stderr)
    assert result.returncode == 0, result.stderr[-3000:]
    [package] = directory.glob("dnslb_*.deb")
    return package


def build_wheels(directory: Path, name: str) -> None:
    """Rebuild the wheels of an installed package and its dependencies."""
    directory.mkdir()
    for package in (distribution(name), *_installed_dependencies(name)):
        _build_wheel(package, directory)


def _installed_dependencies(name: str) -> Iterator[Distribution]:
    """Return a package's installed dependencies, except those that only `kubernetes` needs."""
    pending_names, seen_names = [name], {"kubernetes"}
    yield distribution("kubernetes")
    while pending_names:
        try:
            package = distribution(pending_names.pop())
        except PackageNotFoundError:  # for another Python, or for an extra
            continue
        if package.name in seen_names:
            continue
        seen_names.add(package.name)
        if package.name != name:
            yield package
        pending_names += [
            re.match(r"[\w.-]+", requirement)[0] for requirement in package.requires or ()
        ]


def _are_pinned_versions(packages: list[Distribution], source: Path) -> bool:
    """Return whether these have the versions in constraints.txt, which the build insists on."""
    version_by_package = dict(
        re.findall(r"(?m)^(\S+)==(\S+)", (source / "tests/constraints.txt").read_text())
    )
    return all(
        version_by_package.get(package.name, package.version) == package.version
        for package in packages
    )


def _build_wheel(package: Distribution, directory: Path) -> None:
    """Rebuild a wheel. That of `kubernetes` is empty, and has no dependencies."""
    tags = re.findall("(?m)^Tag: (.*)$", package.read_text("WHEEL") or "Tag: py3-none-any")
    tag = next(tag for tag in sys_tags() if any(tag in parse_tag(text) for text in tags))
    metadata = package.read_text("METADATA") or package.read_text("PKG-INFO") or ""
    files = [Path(str(file)) for file in package.files or () if "-info/" not in str(file)]
    if package.name == "kubernetes":
        metadata, files = re.sub(r"(?m)^Requires-Dist: .*\n", "", metadata), []
    name = f"{package.name.replace('-', '_')}-{package.version}"
    with zipfile.ZipFile(directory / f"{name}-{tag}.whl", "w") as wheel:
        for file in files:
            path = Path(str(package.locate_file(file)))
            if path.is_file() and not {"..", "__pycache__"} & {*file.parts}:
                wheel.write(path, str(file))
        wheel.writestr(f"{name}.dist-info/METADATA", metadata)
        wheel.writestr(f"{name}.dist-info/WHEEL", f"Wheel-Version: 1.0\nTag: {tag}\n")
        wheel.writestr(f"{name}.dist-info/RECORD", "")


def build_later_release(package: Path, version: str) -> Path:
    """Build the same package with another version, and without the setting ``debug``."""
    unpacked_dir = package.parent / version
    subprocess.run(["dpkg-deb", "--raw-extract", package, unpacked_dir], check=True)
    module_dir = unpacked_dir / PACKAGE_FILES_DIR / "lib/python3/site-packages/dnslb"
    old_version = re.findall(r'__version__ = "(.*)"', (module_dir / "__init__.py").read_text())[0]
    versioned_files = [
        unpacked_dir / "DEBIAN/control",
        module_dir / "__init__.py",
        *(unpacked_dir / PACKAGE_FILES_DIR / "bin").glob("*ctl"),
    ]
    versioned_files.append(unpacked_dir / PACKAGE_FILES_DIR / "bin/dnslb")
    for path in versioned_files:
        path.write_text(path.read_text().replace(old_version, version))
    settings = module_dir / "config/config.py"
    settings.write_text(settings.read_text().replace('"debug"', '"verbose"'))
    return _repack(unpacked_dir, package.with_name(f"dnslb_{version}.deb"))


def with_patched_python(package: Path, module_file: str, line: str) -> Path:
    """Build the same package with a line added to a module of its Python's standard library."""
    unpacked_dir = package.parent / "patched"
    subprocess.run(["dpkg-deb", "--raw-extract", package, unpacked_dir], check=True)
    module = unpacked_dir / PACKAGE_FILES_DIR / "python/lib/python3.15" / module_file
    module.write_text(f"{module.read_text()}{line}\n")
    return _repack(unpacked_dir, package.with_name(f"patched-{package.name}"))


def _repack(unpacked_dir: Path, package: Path) -> Path:
    command = ["dpkg-deb", "-Znone", "--build", unpacked_dir, package]
    subprocess.run(command, check=True, capture_output=True)
    return package
