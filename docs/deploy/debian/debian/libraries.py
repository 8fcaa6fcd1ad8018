"""Install dnslb and its dependencies into the trees of the two packages.

libraries.py DNSLB KUBERNETES

DNSLB becomes a virtual environment, so that `sys.executable` finds the dependencies in child
processes too. The caller links bin/python3 to the interpreter. KUBERNETES receives the
dependencies of the Kubernetes election.
"""

import os
import re
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Iterable
from pathlib import Path
from shutil import copy, copytree, ignore_patterns, rmtree

RELEASES_DIR = "/usr/lib/dnslb"
AWS_SERVICES = ("route53", "signin", "sso", "sso-oidc", "sts")
"""Route 53, whose endpoint rules give the signing region, and the services that issue credentials.

dnslb needs no other API description.
"""
KUBERNETES_ONLY_PACKAGES = ("kubernetes",)
_PYTHON_VERSION = f"{sys.version_info.major}.{sys.version_info.minor}"


class Pip:
    """Runs pip in a virtual environment, because Debian's pip refuses to install outside one."""

    def __init__(self, directory: Path) -> None:
        subprocess.run([sys.executable, "-m", "venv", directory], check=True)
        self._python = directory / "bin/python3"
        self._site = directory / f"lib/python{_PYTHON_VERSION}/site-packages"

    def __call__(self, command: str, *arguments: str | Path) -> None:
        subprocess.run([self._python, "-m", "pip", command, "--quiet", *arguments], check=True)

    def install(self, requirements: Iterable[str], target: Path) -> None:
        constraints = ("--constraint", "tests/constraints.txt")
        self("install", "--no-compile", "--target", target, *constraints, *requirements)
        # Remove the dependencies' own scripts.
        rmtree(target / "bin", ignore_errors=True)

    def copy_to(self, target: Path) -> None:
        """Install pip itself, with which the operator adds octoDNS classes."""
        for directory in self._site.glob("pip*"):
            copytree(directory, target / directory.name, ignore=ignore_patterns("__pycache__"))


def write_commands(entry_points_by_name: dict[str, str], directory: Path, release: str) -> None:
    for name, entry in entry_points_by_name.items():
        module, _, function = entry.partition(":")
        (directory / name).write_text(
            f"#!{release}/bin/python3\n"
            f"import sys\nfrom {module} import {function}\nsys.exit({function}())\n"
        )
        (directory / name).chmod(0o755)


def build_libraries(main: Path, kubernetes: Path, work_dir: Path) -> None:
    project = tomllib.loads(Path("pyproject.toml").read_text())["project"]
    version = subprocess.check_output(["dpkg-parsechangelog", "-SVersion"], text=True).strip()
    site = main / "lib/python3/site-packages"
    route53 = site.with_name("route53")  # See dnslb_paths.py.
    requirements_by_dir: dict[Path, list[str]] = {site: [], kubernetes: []}
    requirements_by_dir[route53] = project["optional-dependencies"]["route53"]
    for requirement in project["dependencies"]:
        is_extra = re.match(r"[\w-]+", requirement)[0] in KUBERNETES_ONLY_PACKAGES
        requirements_by_dir[kubernetes if is_extra else site].append(requirement)
    pip = Pip(work_dir / "pip")
    for target, requirements in requirements_by_dir.items():
        pip.install(requirements, target)
    pip.copy_to(site)
    for service in (route53 / "botocore/data").iterdir():
        if service.is_dir() and service.name not in AWS_SERVICES:
            rmtree(service)
    for package in ("dnslb", "dnslbctl"):
        copytree(package, site / package, ignore=ignore_patterns("__pycache__"))
    copy("debian/dnslb_paths.py", site)
    (site / "dnslb_paths.start").write_text("dnslb_paths:extend\n")

    (main / "bin").mkdir()
    (main / "lib" / f"python{_PYTHON_VERSION}").symlink_to("python3")
    # Without "home", Python finds its standard library through the link.
    (main / "pyvenv.cfg").write_text("include-system-site-packages = false\n")
    write_commands(project["scripts"], main / "bin", f"{RELEASES_DIR}/{version}")


if __name__ == "__main__":
    os.umask(0o022)
    main_dir, kubernetes_dir = sys.argv[1:]
    with tempfile.TemporaryDirectory() as temp_dir:
        build_libraries(Path(main_dir), Path(kubernetes_dir), Path(temp_dir))
