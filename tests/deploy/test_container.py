"""Lints the Containerfile, runs its entry point, and builds the image where that is possible."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import tomllib
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import pytest

from dnslb import __version__
from tests.deploy.cluster import AGAIN
from tests.deploy.conftest import Seal
from tests.deploy.guides import Reply, Shell, are_voters, section
from tests.deploy.hosts import wait
from tests.deploy.sandbox import Account, Entry, Sandbox, WritableDirectory, wait_until
from tests.deploy.virtual_network import Switch
from tests.patience import WAIT_TIMEOUT_S, poll_attempts
from tests.programs import require_program
from tests.tidy import ROOT

CONTAINERFILE = ROOT / "docs/deploy/container/Containerfile"
IGNORED = CONTAINERFILE.with_name("Containerfile.dockerignore")
PIP_VARIABLES = re.compile(r"(?i)pip_|https?_proxy$|no_proxy$")
LABEL = "localhost/dnslb-test-base"

Instruction = tuple[str, str]


def instructions() -> list[list[Instruction]]:
    """Return each stage's instructions, starting with its FROM; anything before that is omitted."""
    text = re.sub(r"\n\s*#[^\n]*", "", CONTAINERFILE.read_text()).replace("\\\n", " ")
    stages: list[list[Instruction]] = []
    for line in text.splitlines():
        word, _, rest = line.partition(" ")
        if word == "FROM":
            stages.append([])
        if stages and word.isupper():
            stages[-1].append((word, " ".join(rest.split())))
    return stages


def last(word: str) -> list[str]:
    return [rest for found, rest in instructions()[-1] if found == word]


def hadolint(path: Path) -> tuple[int, str]:
    program = require_program("hadolint")
    done = subprocess.run([program, str(path)], capture_output=True, text=True, check=False)
    return done.returncode, done.stdout + done.stderr


def test_hadolint_finds_nothing_wrong(tmp_path: Path) -> None:
    assert hadolint(CONTAINERFILE) == (0, "")
    wrong = tmp_path / "Containerfile"
    wrong.write_text(CONTAINERFILE.read_text().replace("USER 65532:65532", "USER root"))
    code, text = hadolint(wrong)
    assert (code, "DL3002" in text) == (1, True)


def test_image_runs_as_non_root_and_has_no_build_tools() -> None:
    build, final = instructions()
    assert build[0][1].endswith("AS build")
    (user,) = last("USER")
    assert user == "65532:65532"
    assert not [rest for word, rest in final if word == "RUN" and re.search(r"pip|apt|gcc", rest)]
    assert [rest for rest in last("COPY") if not rest.startswith("--from=build")] == []
    assert last("STOPSIGNAL") == ["SIGTERM"]


def test_ignore_file_allows_exactly_the_copied_paths() -> None:
    """The whole context is left out but for what COPY names."""
    lines = IGNORED.read_text().splitlines()
    assert lines[0] == "*"
    copied = {
        name for word, rest in instructions()[0] if word == "COPY" for name in rest.split()[:-1]
    }
    assert {line.removeprefix("!") for line in lines if line.startswith("!")} == copied
    assert all((ROOT / name).exists() for name in copied)


def test_build_context_has_everything_that_the_wheel_ships() -> None:
    hatch = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["hatch"]
    wheel = hatch["build"]["targets"]["wheel"]
    shipped = {f"!{name}" for name in (*wheel["packages"], *wheel["shared-data"])}
    assert shipped <= set(IGNORED.read_text().splitlines())


USER = Account("dnslb", *map(int, last("USER")[0].split(":")))
OPENSHIFT = Account("nobody told us", 1_000_660_000, 0)
"""A user that the platform chose, without a line in /etc/passwd."""
GUIDE = "docs/deploy/container/README.md"
CONFIG = b'election = "singleton"\ninstance-identifier = "c1"\n'


class Podman:
    """``podman`` on a host, as the guide calls it: with the image's settings, and a process for a
    container. ``files``: what is in its /etc/dnslb. ``tags``: of images in the registry."""

    def __init__(self, seal: Seal, log: Path, files: dict[str, bytes], tags: set[str]) -> None:
        self._seal, self.log, self.files, self._tags = seal, log, files, tags
        self.sealed: Sandbox | None = None
        self.process: subprocess.Popen[bytes] | None = None
        self.connect: Callable[[Sandbox], None] = lambda _: None

    def __call__(self, argv: list[str], directory: Path, stdin: str) -> Reply:
        match argv:
            case ["build", "--format", "docker", "-f", file, "-t", tag, "."]:
                assert (directory / file).samefile(CONTAINERFILE)
                self._tags.add(tag)
            case ["push", tag]:
                assert tag in self._tags
            case ["run", "-d", "--name", "dnslb", *more, tag]:
                assert tag in self._tags
                self._run(more)
            case ["exec", "dnslb", *command]:
                return self._execute(command)
            case _:
                return Reply(1, "", f"the test does not know this yet: podman {argv}\n")
        return Reply()

    def _execute(self, command: list[str]) -> Reply:
        assert self.sealed is not None
        for in_time in poll_attempts():
            done = self.sealed.run(command, USER, self._environ)
            if not in_time or done.returncode == 0 or not AGAIN.search(done.stderr):
                break
        return Reply(done.returncode, done.stdout, done.stderr)

    def _run(self, options: list[str]) -> None:
        """Each option but --read-only has a value."""
        words = iter(options)
        given = [(word, "" if word == "--read-only" else next(words)) for word in words]
        places = [
            WritableDirectory(value, USER, 0o1777) for option, value in given if option == "--tmpfs"
        ]
        entries = []
        for source, path, *mode in (v.split(":") for option, v in given if option == "-v"):
            if mode == ["ro"]:
                assert source == path == "/etc/dnslb"
                entries = [Entry(f"{path}/{n}", data, USER) for n, data in self.files.items()]
            else:
                places.append(WritableDirectory(path, USER, 0o700))
        (words_set,) = last("ENV")
        more = [value for option, value in given if option == "-e"]
        self._environ = dict(word.split("=", 1) for word in (*words_set.split(), *more))
        self.sealed = self._seal(accounts=(USER,), entries=entries, places=places)
        self.connect(self.sealed)
        (entrypoint,) = last("ENTRYPOINT")
        self.process = self.sealed.start(json.loads(entrypoint), USER, self._environ, self.log)
        wait_until(lambda: "ready: " in self.log.read_text(), self.process, self.log)


def test_container_guide_runs_a_single_instance(seal: Seal, tmp_path: Path) -> None:
    podman = Podman(seal, tmp_path / "log", {"dnslb.toml": CONFIG}, set())
    shell = Shell(ROOT, {"podman": podman}, tmp_path)
    for heading in ("Build the image", "A single instance"):
        for script in section(GUIDE, heading):
            shell.run(script)
    sealed, process = podman.sealed, podman.process
    assert sealed is not None
    assert process is not None
    (check,) = last("HEALTHCHECK")
    assert sealed.run(json.loads(check.partition("CMD ")[2]), USER).returncode == 0
    assert sealed.run(["touch", "/var/lib/dnslb/x"], USER).returncode == 0
    for place in ("/x", "/opt/dnslb/x", "/etc/dnslb/x"):
        assert "Read-only" in sealed.run(["touch", place], USER).stderr
    process.send_signal(signal.SIGTERM)
    assert process.wait(timeout=WAIT_TIMEOUT_S) == 0
    assert sealed.run(json.loads(check.partition("CMD ")[2]), USER).returncode != 0
    # Not before: what its thread has started ends with that thread.
    shell.close()


def test_container_guide_runs_a_three_member_cluster(
    seal: Seal, switch: Switch, tmp_path: Path
) -> None:
    """The three hosts are emulated by this test's ``ssh`` and ``scp``."""
    tags = {f"registry.example.org/dnslb:{__version__}"}
    hosts = {f"fra-{n}": Podman(seal, tmp_path / f"{n}.log", {}, tags) for n in (1, 2, 3)}
    for number, podman in enumerate(hosts.values(), 1):
        podman.connect = partial(switch.connect, address=f"10.0.0.{number}")

    def ssh(argv: list[str], directory: Path, stdin: str) -> Reply:
        host, *command = argv
        if command[0] == "podman":
            return hosts[host](command[1:], directory, stdin)
        assert command in (["mkdir", "-p", "/etc/dnslb"], ["chown", "-R", "65532", "/etc/dnslb"])
        return Reply()

    def scp(argv: list[str], directory: Path, stdin: str) -> Reply:
        *sources, to = argv
        host, path = to.split(":")
        for source in sources:
            name = path.removeprefix("/etc/dnslb/") or Path(source).name
            hosts[host].files[name] = (directory / source).read_bytes()
        return Reply()

    here = tmp_path / "here"
    here.mkdir()
    (here / "tsig.key").write_text('key "k." { algorithm hmac-sha256; secret "c2VjcmV0"; };')
    shell = Shell(here, {"ssh": ssh, "scp": scp}, tmp_path)
    files, start = section(GUIDE, "Three members")
    # The usual profile is for quiet machines.
    shell.run(files.replace("<<END\n", '<<END\nraft-profile = "wan"\n'))
    shell.run(start)
    wait(lambda: are_voters(hosts, shell.run("ssh fra-1 podman exec dnslb dnslbctl members")))
    shell.close()


def test_container_runs_under_an_arbitrary_uid(seal: Seal, tmp_path: Path) -> None:
    """It runs in the directory that the image makes writable for group 0."""
    (made,) = [rest for word, rest in instructions()[-1] if word == "RUN"]
    assert "install -d -o 65532 -g 0 -m 0770 /var/lib/dnslb" in made
    place = WritableDirectory("/var/lib/dnslb", Account("dnslb", 65_532, 0), 0o770)
    sealed = seal(
        entries=[Entry("/etc/dnslb/dnslb.toml", CONFIG, OPENSHIFT)],
        places=[place, WritableDirectory("/tmp", OPENSHIFT, 0o1777)],
    )
    log = tmp_path / "log"
    process = sealed.start(["dnslb", "-cfg", "/etc/dnslb/dnslb.toml"], OPENSHIFT, {}, log)
    wait_until(lambda: "ready: " in log.read_text(), process, log)
    done = sealed.run(["dnslbctl", "pause", "--reason", "a new disk"], OPENSHIFT)
    assert done.returncode == 0, done.stderr
    assert str(OPENSHIFT.uid) in sealed.run(["dnslbctl", "events"], OPENSHIFT).stdout


# ----------------------------------------------------------------------------------- for real


class Buildah:
    """Buildah with its own storage and base image, so that only packages are downloaded."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._environ = {**os.environ, "STORAGE_DRIVER": "vfs", "BUILDAH_ISOLATION": "chroot"}

    def __call__(self, *words: str) -> str:
        store = ("--root", f"{self._directory}/store", "--runroot", f"{self._directory}/run")
        done = subprocess.run(
            ["buildah", *store, *words],
            capture_output=True,
            text=True,
            check=False,
            cwd=ROOT,
            env=self._environ,
        )
        assert done.returncode == 0, done.stdout[-3000:] + done.stderr[-3000:]
        return done.stdout.strip()

    def make_base(self) -> None:
        """Debian with its Python, from Debian's packages: there may be no registry of images."""
        release = dict(
            line.split("=", 1) for line in Path("/etc/os-release").read_text().splitlines() if line
        )
        tarball = self._directory / "base.tar"
        subprocess.run(
            [
                *("mmdebstrap", "--quiet", "--variant=minbase"),
                "--include=python3,python3-venv,ca-certificates",
                *(release["VERSION_CODENAME"].strip('"'), str(tarball)),
            ],
            check=True,
            capture_output=True,
        )
        container = self("from", "scratch")
        self("add", "--quiet", container, str(tarball), "/")
        self("commit", "--quiet", container, LABEL)
        tarball.unlink()

    def build(self) -> None:
        """Build the image with this machine's package sources and certificates."""
        volumes = [
            f"--volume={p}:{p}:ro" for p in ("/etc/ssl/certs", "/etc/pip.conf") if Path(p).exists()
        ]
        environ = [f"--env={name}" for name in os.environ if PIP_VARIABLES.match(name)]
        files = (f"--file={CONTAINERFILE}", f"--ignorefile={IGNORED}")
        self(
            "bud",
            *volumes,
            *environ,
            f"--build-arg=BASE={LABEL}",
            "--pull-never",
            *files,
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
    made = Buildah(tmp_path)
    yield made
    made("rm", "--all")
    made("rmi", "--all", "--force")


@pytest.mark.long
def test_image_builds_and_stays_minimal(buildah: Buildah) -> None:
    buildah.make_base()
    buildah.build()
    container = buildah("from", "--pull-never", "localhost/dnslb")
    root = Path(buildah("mount", container))
    buildah("run", container, "--", "dnslb", "check", "-election", "singleton")
    # botocore still knows Route 53, and the services that issue credentials, such as STS for IRSA.
    clients = (
        "import botocore.session\n"
        "for service in ('route53', 'sso', 'sso-oidc', 'sts'):\n"
        "    botocore.session.Session().create_client(service, 'us-east-1', "
        "aws_access_key_id='fake', aws_secret_access_key='fake')"
    )
    buildah(
        "run", "--env=AWS_EC2_METADATA_DISABLED=true", container, "--", "python3", "-c", clients
    )
    buildah("run", container, "--", "test", "-x", "/usr/share/doc/dnslb/docs/deploy/exec/hosts")
    assert buildah("run", container, "--", "id", "-u") == "65532"
    assert not [name for name in ("gcc", "cc", "make") if (root / "usr/bin" / name).exists()]
    site = next((root / "opt/dnslb/lib").glob("python3*/site-packages"))
    assert not {"pip", "setuptools"} & {path.name for path in site.iterdir()}
    size = sum(path.lstat().st_size for path in (root / "opt/dnslb").rglob("*"))
    assert size < 90e6, "with the 119 MB of the usual base, the image must stay below 210 MB"
