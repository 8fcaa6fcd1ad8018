"""A private CA as operators make it, with the defaults of the ``openssl`` command."""

import subprocess
from pathlib import Path

from dnslb.net.tls import TlsFiles
from tests.programs import require_program

_NEW_KEY = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes")


class OpensslAuthority:
    """A CA without the key usage extension, which Python's default context therefore rejects."""

    def __init__(self, directory: Path) -> None:
        directory.mkdir()
        self.directory = directory
        self.ca_file = directory / "ca.crt"
        self._request("ca", f"/CN={directory.name}")

    def issue(self, address: str, *, name: str) -> TlsFiles:
        """Issue a certificate for an IP address."""
        extensions = (f"subjectAltName=IP:{address}", "basicConstraints=CA:false")
        options = [f"-addext={extension}" for extension in extensions]
        self._request(name, f"/CN={name}", "-CA", "ca.crt", "-CAkey", "ca.key", *options)
        stem = self.directory / name
        return TlsFiles(self.ca_file, stem.with_suffix(".crt"), stem.with_suffix(".key"))

    def make_hashed_directory(self) -> Path:
        """Return a directory with this CA, in the format of SSL_CERT_DIR."""
        (directory := self.directory / "hashed").mkdir()
        (directory / "ca.crt").symlink_to(self.ca_file)
        self._run("rehash", str(directory))
        return directory

    def _request(self, name: str, subject: str, *options: str) -> None:
        files = ("-keyout", f"{name}.key", "-out", f"{name}.crt")
        self._run("req", "-x509", *_NEW_KEY, "-subj", subject, *files, *options)

    def _run(self, *arguments: str) -> None:
        command = [require_program("openssl"), *arguments]
        subprocess.run(command, cwd=self.directory, check=True, capture_output=True)
