"""Lints the Containerfile, runs its entry point, and builds the image where that is possible."""

import json
import os
import re
import signal
import subprocess
import sys
import tomllib
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import pytest

from dnslb import __version__
from tests.deploy.cluster import RETRY_PATTERN
from tests.deploy.conftest import SandboxFactory
from tests.deploy.guides import ProgramResult, StubbedShell, are_voters, section_commands
from tests.deploy.hosts import wait_for
from tests.deploy.sandbox import Account, ReadOnlyFile, Sandbox, WritableDirectory, wait_until
from tests.deploy.virtual_network import VirtualSwitch
from tests.isolation import MACHINE_ENVIRON
from tests.patience import WAIT_TIMEOUT_S, poll_attempts
from tests.programs import require_program
from tests.repository import ROOT

pytestmark = pytest.mark.slow

CONTAINERFILE = ROOT / "docs/deploy/container/Containerfile"
IGNORE_FILE = CONTAINERFILE.with_name("Containerfile.dockerignore")
PIP_VARIABLE_PATTERN = re.compile(r"(?i)pip_|https?_proxy$|no_proxy$")
BASE_IMAGE_TAG = "localhost/dnslb-test-base"

type Instruction = tuple[str, str]


def parse_stages() -> list[list[Instruction]]:
    """Return each stage's instructions, starting with its FROM; anything before that is omitted."""
    text = re.sub(r"\n\s*#[^\n]*", "", CONTAINERFILE.read_text()).replace("\\\n", " ")
    stages: list[list[Instruction]] = []
    for line in text.splitlines():
        keyword, _, arguments = line.partition(" ")
        if keyword == "FROM":
            stages.append([])
        if stages and keyword.isupper():
            stages[-1].append((keyword, " ".join(arguments.split())))
    return stages


def final_stage_args(keyword: str) -> list[str]:
    return [args for instruction, args in parse_stages()[-1] if instruction == keyword]


def run_hadolint(path: Path) -> tuple[int, str]:
    program = require_program("hadolint")
    result = subprocess.run([program, str(path)], capture_output=True, text=True, check=False)
    return result.returncode, result.stdout + result.stderr


def test_hadolint_finds_nothing_wrong(tmp_path: Path) -> None:
    assert run_hadolint(CONTAINERFILE) == (0, "")
    bad_file = tmp_path / "Containerfile"
    bad_file.write_text(CONTAINERFILE.read_text().replace("USER 65532:65532", "USER root"))
    exit_code, text = run_hadolint(bad_file)
    assert (exit_code, "DL3002" in text) == (1, True)


def test_image_runs_as_non_root_and_has_no_build_tools() -> None:
    build_stage, final_stage = parse_stages()
    assert build_stage[0][1].endswith("AS build")
    (user,) = final_stage_args("USER")
    assert user == "65532:65532"
    assert not [
        args
        for keyword, args in final_stage
        if keyword == "RUN" and re.search(r"pip|apt|gcc", args)
    ]
    assert [args for args in final_stage_args("COPY") if not args.startswith("--from=build")] == []
    assert final_stage_args("STOPSIGNAL") == ["SIGTERM"]


def test_ignore_file_allows_exactly_the_copied_paths() -> None:
    """The whole context is left out but for what COPY names."""
    lines = IGNORE_FILE.read_text().splitlines()
    assert lines[0] == "*"
    copied_paths = {
        name
        for keyword, args in parse_stages()[0]
        if keyword == "COPY"
        for name in args.split()[:-1]
    }
    assert {line.removeprefix("!") for line in lines if line.startswith("!")} == copied_paths
    assert all((ROOT / name).exists() for name in copied_paths)


def test_build_context_has_everything_that_the_wheel_ships() -> None:
    hatch_config = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["hatch"]
    wheel_config = hatch_config["build"]["targets"]["wheel"]
    shipped_paths = {
        f"!{name}" for name in (*wheel_config["packages"], *wheel_config["shared-data"])
    }
    assert shipped_paths <= set(IGNORE_FILE.read_text().splitlines())


IMAGE_USER = Account("dnslb", *map(int, final_stage_args("USER")[0].split(":")))
OPENSHIFT_USER = Account("nobody told us", 1_000_660_000, 0)
"""A user that the platform chose, without a line in /etc/passwd."""
GUIDE_PATH = "docs/deploy/container/README.md"
CONFIG = b'election = "singleton"\ninstance-identifier = "c1"\n'


class FakePodman:
    """``podman`` on a host, as the guide calls it: with the image's settings, and a process for a
    container. ``config_files_by_name``: those in /etc/dnslb. ``tags``: the registry's images."""

    def __init__(
        self,
        make_sandbox: SandboxFactory,
        log: Path,
        contents_by_name: dict[str, bytes],
        tags: set[str],
    ) -> None:
        self._make_sandbox, self.log, self.config_files_by_name, self._image_tags = (
            make_sandbox,
            log,
            contents_by_name,
            tags,
        )
        self.sandbox: Sandbox | None = None
        self.process: subprocess.Popen[bytes] | None = None
        self.connect_network: Callable[[Sandbox], None] = lambda _: None

    def __call__(self, argv: list[str], directory: Path, stdin: str) -> ProgramResult:
        match argv:
            case ["build", "--format", "docker", "-f", file, "-t", tag, "."]:
                assert (directory / file).samefile(CONTAINERFILE)
                self._image_tags.add(tag)
            case ["push", tag]:
                assert tag in self._image_tags
            case ["run", "-d", "--name", "dnslb", *options, tag]:
                assert tag in self._image_tags
                self._start_container(options)
            case ["exec", "dnslb", *command]:
                return self._exec_in_container(command)
            case _:
                return ProgramResult(1, "", f"the test does not know this yet: podman {argv}\n")
        return ProgramResult()

    def _exec_in_container(self, command: list[str]) -> ProgramResult:
        assert self.sandbox is not None
        for has_time_left in poll_attempts():
            result = self.sandbox.run(command, IMAGE_USER, self._environ)
            if (
                not has_time_left
                or result.returncode == 0
                or not RETRY_PATTERN.search(result.stderr)
            ):
                break
        return ProgramResult(result.returncode, result.stdout, result.stderr)

    def _start_container(self, options: list[str]) -> None:
        """Each option but --read-only has a value."""
        args = iter(options)
        option_pairs = [(arg, "" if arg == "--read-only" else next(args)) for arg in args]
        writable_dirs = [
            WritableDirectory(value, IMAGE_USER, 0o1777)
            for option, value in option_pairs
            if option == "--tmpfs"
        ]
        read_only_files = []
        for source, path, *mount_options in (
            v.split(":") for option, v in option_pairs if option == "-v"
        ):
            if mount_options == ["ro"]:
                assert source == path == "/etc/dnslb"
                read_only_files = [
                    ReadOnlyFile(f"{path}/{file_name}", data, IMAGE_USER)
                    for file_name, data in self.config_files_by_name.items()
                ]
            else:
                writable_dirs.append(WritableDirectory(path, IMAGE_USER, 0o700))
        (image_env,) = final_stage_args("ENV")
        extra_env = [value for option, value in option_pairs if option == "-e"]
        self._environ = dict(
            assignment.split("=", 1) for assignment in (*image_env.split(), *extra_env)
        )
        self.sandbox = self._make_sandbox(
            accounts=(IMAGE_USER,), read_only_files=read_only_files, writable_dirs=writable_dirs
        )
        self.connect_network(self.sandbox)
        (entrypoint,) = final_stage_args("ENTRYPOINT")
        self.process = self.sandbox.start(
            json.loads(entrypoint), IMAGE_USER, self._environ, self.log
        )
        wait_until(lambda: "ready: " in self.log.read_text(), self.process, self.log)


def test_container_guide_runs_a_single_instance(
    make_sandbox: SandboxFactory, tmp_path: Path
) -> None:
    podman = FakePodman(make_sandbox, tmp_path / "log", {"dnslb.toml": CONFIG}, set())
    shell = StubbedShell(ROOT, {"podman": podman}, tmp_path)
    for heading in ("Build the image", "A single instance"):
        for script in section_commands(GUIDE_PATH, heading):
            shell.run(script)
    sandbox, process = podman.sandbox, podman.process
    assert sandbox is not None
    assert process is not None
    (healthcheck,) = final_stage_args("HEALTHCHECK")
    assert sandbox.run(json.loads(healthcheck.partition("CMD ")[2]), IMAGE_USER).returncode == 0
    assert sandbox.run(["touch", "/var/lib/dnslb/x"], IMAGE_USER).returncode == 0
    for path in ("/x", "/opt/dnslb/x", "/etc/dnslb/x"):
        assert "Read-only" in sandbox.run(["touch", path], IMAGE_USER).stderr
    process.send_signal(signal.SIGTERM)
    assert process.wait(timeout=WAIT_TIMEOUT_S) == 0
    assert sandbox.run(json.loads(healthcheck.partition("CMD ")[2]), IMAGE_USER).returncode != 0
    # Not before: what its thread has started ends with that thread.
    shell.close()


def test_container_guide_runs_a_three_member_cluster(
    make_sandbox: SandboxFactory, switch: VirtualSwitch, tmp_path: Path
) -> None:
    """The three hosts are emulated by this test's ``ssh`` and ``scp``."""
    tags = {f"registry.example.org/dnslb:{__version__}"}
    podman_by_host = {
        f"fra-{n}": FakePodman(make_sandbox, tmp_path / f"{n}.log", {}, tags) for n in (1, 2, 3)
    }
    for octet, podman in enumerate(podman_by_host.values(), 1):
        podman.connect_network = partial(switch.attach_host, address=f"10.0.0.{octet}")

    def ssh(argv: list[str], directory: Path, stdin: str) -> ProgramResult:
        host, *command = argv
        if command[0] == "podman":
            return podman_by_host[host](command[1:], directory, stdin)
        assert command in (["mkdir", "-p", "/etc/dnslb"], ["chown", "-R", "65532", "/etc/dnslb"])
        return ProgramResult()

    def scp(argv: list[str], directory: Path, stdin: str) -> ProgramResult:
        *sources, destination = argv
        host, path = destination.split(":")
        for source in sources:
            name = path.removeprefix("/etc/dnslb/") or Path(source).name
            podman_by_host[host].config_files_by_name[name] = (directory / source).read_bytes()
        return ProgramResult()

    work_dir = tmp_path / "here"
    work_dir.mkdir()
    (work_dir / "tsig.key").write_text('key "k." { algorithm hmac-sha256; secret "c2VjcmV0"; };')
    shell = StubbedShell(work_dir, {"ssh": ssh, "scp": scp}, tmp_path)
    files_script, start_script = section_commands(GUIDE_PATH, "Three members")
    # The usual profile is for quiet machines.
    shell.run(files_script.replace("<<END\n", '<<END\nraft-profile = "wan"\n'))
    shell.run(start_script)
    wait_for(
        lambda: are_voters(
            podman_by_host, shell.run("ssh fra-1 podman exec dnslb dnslbctl members")
        )
    )
    shell.close()


def test_container_runs_under_an_arbitrary_uid(
    make_sandbox: SandboxFactory, tmp_path: Path
) -> None:
    """It runs in the directory that the image makes writable for group 0."""
    (run_script,) = [args for keyword, args in parse_stages()[-1] if keyword == "RUN"]
    assert "install -d -o 65532 -g 0 -m 0770 /var/lib/dnslb" in run_script
    state_dir = WritableDirectory("/var/lib/dnslb", Account("dnslb", 65_532, 0), 0o770)
    sandbox = make_sandbox(
        read_only_files=[ReadOnlyFile("/etc/dnslb/dnslb.toml", CONFIG, OPENSHIFT_USER)],
        writable_dirs=[state_dir, WritableDirectory("/tmp", OPENSHIFT_USER, 0o1777)],
    )
    log = tmp_path / "log"
    process = sandbox.start(["dnslb", "-cfg", "/etc/dnslb/dnslb.toml"], OPENSHIFT_USER, {}, log)
    wait_until(lambda: "ready: " in log.read_text(), process, log)
    result = sandbox.run(["dnslbctl", "pause", "--reason", "a new disk"], OPENSHIFT_USER)
    assert result.returncode == 0, result.stderr
    assert str(OPENSHIFT_USER.uid) in sandbox.run(["dnslbctl", "events"], OPENSHIFT_USER).stdout


# ----------------------------------------------------------------------------------- for real


class Buildah:
    """Buildah with its own storage and base image, so that only packages are downloaded."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._environ = {**MACHINE_ENVIRON, "STORAGE_DRIVER": "vfs", "BUILDAH_ISOLATION": "chroot"}

    def __call__(self, *args: str) -> str:
        store = ("--root", f"{self._directory}/store", "--runroot", f"{self._directory}/run")
        result = subprocess.run(
            ["buildah", *store, *args],
            capture_output=True,
            text=True,
            check=False,
            cwd=ROOT,
            env=self._environ,
        )
        assert result.returncode == 0, result.stdout[-3000:] + result.stderr[-3000:]
        return result.stdout.strip()

    def make_base_image(self) -> None:
        """Debian from its packages, with this Python: there may be no registry of images."""
        os_release = dict(
            line.split("=", 1) for line in Path("/etc/os-release").read_text().splitlines() if line
        )
        tarball = self._directory / "base.tar"
        has_packaged_python = sys.base_prefix == "/usr"
        python_packages = ",python3,python3-venv" if has_packaged_python else ""
        subprocess.run(
            [
                *("mmdebstrap", "--quiet", "--variant=minbase"),
                f"--include=ca-certificates{python_packages}",
                *(os_release["VERSION_CODENAME"].strip('"'), str(tarball)),
            ],
            env=MACHINE_ENVIRON,
            check=True,
            capture_output=True,
        )
        container = self("from", "scratch")
        self("add", "--quiet", container, str(tarball), "/")
        if not has_packaged_python:
            self("add", "--quiet", container, f"{Path(sys.base_prefix).resolve()}/", "/usr/local")
        self("commit", "--quiet", container, BASE_IMAGE_TAG)
        tarball.unlink()

    def build(self) -> None:
        """Build the image with this machine's package sources and certificates."""
        volume_flags = [
            f"--volume={p}:{p}:ro" for p in ("/etc/ssl/certs", "/etc/pip.conf") if Path(p).exists()
        ]
        env_flags = [
            f"--env={name}" for name in MACHINE_ENVIRON if PIP_VARIABLE_PATTERN.match(name)
        ]
        file_flags = (f"--file={CONTAINERFILE}", f"--ignorefile={IGNORE_FILE}")
        self(
            "bud",
            *volume_flags,
            *env_flags,
            f"--build-arg=BASE={BASE_IMAGE_TAG}",
            "--pull-never",
            *file_flags,
            "-t",
            "dnslb",
            ".",
        )


@pytest.fixture
def buildah(tmp_path: Path) -> Iterator[Buildah]:
    for program in ("buildah", "mmdebstrap"):
        require_program(program)
    if os.geteuid() != 0:
        pytest.skip("cannot build an image: run as root")
    builder = Buildah(tmp_path)
    yield builder
    builder("rm", "--all")
    builder("rmi", "--all", "--force")


@pytest.mark.long
def test_image_builds_and_stays_minimal(buildah: Buildah) -> None:
    buildah.make_base_image()
    buildah.build()
    container = buildah("from", "--pull-never", "localhost/dnslb")
    root = Path(buildah("mount", container))
    buildah("run", container, "--", "dnslb", "check", "-election", "singleton")
    # botocore still knows Route 53, and the services that issue credentials, such as STS for IRSA.
    clients_script = (
        "import botocore.session\n"
        "for service in ('route53', 'sso', 'sso-oidc', 'sts'):\n"
        "    botocore.session.Session().create_client(service, 'us-east-1', "
        "aws_access_key_id='fake', aws_secret_access_key='fake')"
    )
    buildah(
        "run",
        "--env=AWS_EC2_METADATA_DISABLED=true",
        container,
        "--",
        "python3",
        "-c",
        clients_script,
    )
    # Apprise's worker runs, and finds a service by loading all plugins.
    check_script = (
        "from dnslb.net.messaging.client import validate_urls\n"
        "assert validate_urls(['ntfy://topic', 'gotify://localhost/token']) == [None, None]"
    )
    buildah("run", container, "--", "python3", "-c", check_script)
    yaml_script = "import dnslb.net.system.yaml_nodes, yaml; assert yaml.safe_load('[1]') == [1]"
    buildah("run", container, "--", "python3", "-c", yaml_script)
    buildah("run", container, "--", "test", "-x", "/usr/share/doc/dnslb/docs/deploy/exec/hosts")
    assert buildah("run", container, "--", "id", "-u") == "65532"
    assert not [name for name in ("gcc", "cc", "make") if (root / "usr/bin" / name).exists()]
    site_packages = next((root / "opt/dnslb/lib").glob("python3*/site-packages"))
    assert not {"pip", "setuptools"} & {path.name for path in site_packages.iterdir()}
    size_bytes = sum(path.lstat().st_size for path in (root / "opt/dnslb").rglob("*"))
    assert size_bytes < 106e6, "with the 119 MB of the usual base, the image must be under 225 MB"
