"""Writes and loads a file from the table in `tests.credentials.files`."""

from string import Template

from dnslb.config.load import load_config
from tests.doubles.pki import Authority

NEW = "u3Xe8Kv1Qz6Tn0Wy5Mj9Gb2Ld7Hf4RcB"


class Installation:
    """One file with credentials, the configuration that names it, and the server that it is for."""

    def __init__(self, directory, server):
        self.server = server
        self.path = directory / "credentials"
        self.path.touch(0o600)
        tls_files = Authority(directory).issue("one")
        self.values = {
            "path": self.path,
            "server": f"127.0.0.1:{server.server_port}",
            "certificate": tls_files.cert.read_text(),
            "key": tls_files.key.read_text(),
        }

    def write(self, file, secret):
        # Unlike a second write within one clock tick, a rename always changes the signature.
        new_path = self.path.with_name("next")
        new_path.touch(0o600)
        new_path.write_text(Template(file.content).substitute(self.values, secret=secret))
        new_path.replace(self.path)

    def load_config(self, file):
        config_path = self.path.with_name("dnslb.toml")
        settings = Template(file.settings).substitute(self.values)
        config_path.write_text(f'election = "singleton"\nowner-id = "one"\n{settings}')
        return load_config(["--config", str(config_path)], {})
