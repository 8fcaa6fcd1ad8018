"""Writes the public page to a file that a web server can read."""

import os
import sys

from dnslbctl.errors import Failed
from dnslbctl.text.files import replace_file
from dnslbctl.text.output import sanitize
from dnslbctl.web.html.document import GENERATOR_TAG

_MODE = 0o644
_HEAD_BYTES = 1024


class PublicFile:
    """The file of the public page. Raises `Failed` if something else is already at that path."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._error = ""
        self.is_written = False
        """Whether any page has been written."""
        self._refuse_other_content()

    def _refuse_other_content(self) -> None:
        if not os.path.exists(self._path) and not self._path.endswith("/"):
            return
        if not os.path.isfile(self._path):
            example = "/var/www/status/index.html"
            raise Failed(f"--to: {self._path} is not a regular file; name one, such as {example}")
        try:
            with open(self._path, "rb") as file:
                head = file.read(_HEAD_BYTES)
        except OSError as error:
            raise Failed(f"cannot read {self._path}: {error.strerror}") from error
        if head and GENERATOR_TAG.encode() not in head:
            raise Failed(
                f"--to: {self._path} exists, and dnslbctl web did not write it; remove it, or "
                "choose another file"
            )

    def publish(self, html: str) -> None:
        """Replace the file. The first write raises `Failed` on an error, and later ones log it."""
        try:
            replace_file(self._path, html.encode(), _MODE)
        except OSError as error:
            directory = os.path.dirname(os.path.realpath(self._path))
            message = f"cannot write {self._path}: {error.strerror}"
            if not self.is_written:
                raise Failed(f"{message}; {directory} must be a writable directory") from error
            if message != self._error:
                sys.stderr.write(f"dnslbctl: {sanitize(message)}; retrying\n")
            self._error = message
            return
        if self._error:
            sys.stderr.write(f"dnslbctl: {sanitize(self._path)} is being written again\n")
        self._error = ""
        self.is_written = True
