"""Copy the Python that runs this script, so that it works in any directory of another host.

interpreter.py DIRECTORY

The copy has the interpreter, the whole standard library, the shared libraries that came with them,
and their licences. It has no third-party packages, CA list or time zones.
"""

import json
import os
import re
import subprocess
import sys
import sysconfig
from collections.abc import Iterable
from pathlib import Path
from shutil import copy, copytree, ignore_patterns

INSTALLED_PREFIX = "/usr/lib/dnslb/current/python"
PREFIX = Path(sys.base_prefix).resolve()
NAME = f"python{sysconfig.get_python_version()}"
EXECUTABLE, STANDARD_LIBRARY = Path("bin", NAME), Path("lib", NAME)
_OMITTED = ignore_patterns("site-packages", "__pycache__", "*.a", "*.o", "*.orig")
_BUILD_SETTINGS = ("_sysconfig*", "build-details.json", "config-*/*")
_GUI_FILES = ("_tkinter", "libtk")
"""The files that need X11, which neither the build machine nor a host has to have."""


def prefix_pattern() -> bytes:
    """Return a regular expression for the original's directory, which links can give many names."""
    names = {str(PREFIX), sys.base_prefix, sysconfig.get_config_var("host_prefix")}
    longest_first = sorted(names, key=len, reverse=True)
    return rb"(?:%b)(?![\w.-])" % b"|".join(re.escape(os.fsencode(name)) for name in longest_first)


def find_binaries(prefix: Path) -> list[Path]:
    return [prefix / EXECUTABLE, *(prefix / STANDARD_LIBRARY).glob("lib-dynload/*.so")]


def find_libraries(binaries: Iterable[Path]) -> dict[str, Path | None]:
    """Return the path of each shared library that the binaries load, or None if it is missing."""
    output = subprocess.check_output(["ldd", *binaries], env={"PATH": os.defpath}, text=True)
    return {
        name: None if path == "not found" else Path(path).resolve()
        for name, path in re.findall(r"(?m)^\t(\S+) => (.+?)(?: \(0x\w+\))?$", output)
    }


def relocate_binary(path: Path) -> None:
    """Replace the original's directory, from which OpenSSL would load CAs, settings and code.

    OpenSSL gets the system's CAs, and all other paths move to /usr, where only root can write.
    Leading slashes keep each path's length, and thus every offset in the file.
    """

    def system_path(match: re.Match[bytes]) -> bytes:
        replacement = b"/etc/ssl/certs" if match["certificates"] else b"/usr"
        if len(replacement) > len(match[0]):
            sys.exit(f"build: the path {PREFIX} is too short to replace; install Python elsewhere")
        return replacement.rjust(len(match[0]), b"/")

    pattern = prefix_pattern() + b"(?P<certificates>/ssl/certs)?"
    path.write_bytes(re.sub(pattern, system_path, path.read_bytes()))


def relocate_build_settings(path: Path) -> None:
    text = re.sub(prefix_pattern() + b"(?=/share/zoneinfo)", b"/usr", path.read_bytes())
    path.write_bytes(re.sub(prefix_pattern(), INSTALLED_PREFIX.encode(), text))


def strip_debug_information(path: Path) -> None:
    # Other files stay as they are, because strip can damage a binary that was optimized with BOLT.
    if b".debug_info" in subprocess.check_output(["readelf", "--section-headers", "-W", path]):
        subprocess.run(["strip", "--strip-unneeded", path], check=True)


def copy_licences(originals: set[Path], target: Path) -> None:
    """Copy the licences of Python and of the conda packages that own the ``originals``."""
    (target / "python").mkdir(parents=True)
    copy(PREFIX / STANDARD_LIBRARY / "LICENSE.txt", target / "python")
    for directory in (PREFIX / "licenses", PREFIX / "share/licenses"):
        if directory.is_dir():
            copytree(directory, target, dirs_exist_ok=True)
    lines = []
    has_all_texts = True
    for record in sorted(PREFIX.glob("conda-meta/*.json")):
        package = json.loads(record.read_text())
        if originals.isdisjoint(PREFIX / file for file in package["files"]):
            continue
        lines.append(f"{package['name']} {package['version']}: {package.get('license')}\n")
        # Conda leaves the texts in its package cache.
        info_dir = Path(package.get("extracted_package_dir", record), "info")
        if not info_dir.is_dir():
            has_all_texts = False
        elif (info_dir / "licenses").is_dir():
            copytree(info_dir / "licenses", target / package["name"], dirs_exist_ok=True)
    if lines:
        (target / "packages.txt").write_text("".join(lines))
    if not (lines and has_all_texts):
        print(
            f"build: warning: {PREFIX} may lack the licences of libraries that came with it, such "
            "as OpenSSL; to distribute the package, build it with a new conda-forge environment",
            file=sys.stderr,
        )


def require_independence(target: Path) -> None:
    """Exit unless the copy finds its libraries and modules without the original."""
    binaries = [path for path in find_binaries(target) if not path.name.startswith(_GUI_FILES)]
    advice = "use a relocatable Python 3.15, such as conda-forge's or uv's"
    library_dirs = (target, Path("/usr/lib"), Path("/lib"))
    for name, path in find_libraries(binaries).items():
        if path is None or not any(map(path.is_relative_to, library_dirs)):
            sys.exit(f"build: a copy of the Python in {PREFIX} cannot load {name}; {advice}")
    script = "import ctypes, sqlite3, ssl, zlib"
    result = subprocess.run(
        [target / EXECUTABLE, "-IBc", script], capture_output=True, text=True, check=False
    )
    if result.returncode != 0:
        sys.exit(f"build: a copy of the Python in {PREFIX} fails; {advice}\n{result.stderr}")


def copy_python(target: Path) -> None:
    (target / "bin").mkdir(parents=True)
    copy(PREFIX / EXECUTABLE, target / EXECUTABLE)
    copytree(PREFIX / STANDARD_LIBRARY, target / STANDARD_LIBRARY, ignore=_OMITTED)
    for tcl_dir in PREFIX.glob("lib/t[ck]*[0-9]/"):  # for tkinter
        copytree(tcl_dir, target / "lib" / tcl_dir.name, ignore=ignore_patterns("demos", "*.c"))
    original_by_copy = {
        target / "lib" / name: path
        for name, path in find_libraries(find_binaries(PREFIX)).items()
        if path is not None and path.is_relative_to(PREFIX)
    }
    for library, original in original_by_copy.items():
        copy(original, library)
    for binary in (*find_binaries(target), *original_by_copy):
        binary.chmod(0o755)
        strip_debug_information(binary)
        relocate_binary(binary)
    for pattern in _BUILD_SETTINGS:
        for path in (target / STANDARD_LIBRARY).glob(pattern):
            relocate_build_settings(path)
    require_independence(target)
    copy_licences({PREFIX / EXECUTABLE, *original_by_copy.values()}, target / "licenses")


if __name__ == "__main__":
    copy_python(Path(sys.argv[1]).resolve())
