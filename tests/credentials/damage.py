"""Damages a file with credentials, and searches output for parts of its secret."""

import random
import re

OLD = "q7Zk2Vx9Lm4Rt8Yw3Nb6Hc1Jd5Fg0PsA"
FRAGMENT_LENGTH = 10
TYPOS = (*(bytes([byte]) for byte in b"\n\t\0\xff :;\"'[{}#*&%"), b"!!int ", b"\n  ")


def damaged(content: bytes, rng: random.Random) -> bytes:
    """Return the content after a mistake in an editor."""
    lines = content.splitlines(keepends=True)
    index = rng.randrange(len(lines))
    line = lines[index]
    column = rng.randrange(len(line))
    word = rng.choice(re.findall(rb"[\w-]+", line) or [line])
    mistakes = [
        b"",
        line * 2,
        b"  " + line,
        line.removeprefix(b"  "),
        line[:column],
        line[:column] + line[column + 1 :],
        line[:column] + rng.choice(TYPOS) + line[column:],
        line.replace(word, rng.choice(TYPOS) + word),
        line.replace(word, OLD.encode()),
        line + b"      " + OLD.encode() + b"\n",
    ]
    lines[index] = rng.choice(mistakes)
    return b"".join(lines)


def leaking_lines(output: str, pem_key: str) -> list[str]:
    """Return the lines that have a part of `OLD` or of the private key."""
    secrets = (OLD, pem_key.splitlines()[1])
    fragments = {
        secret[start : start + FRAGMENT_LENGTH].lower()
        for secret in secrets
        for start in range(len(secret) - FRAGMENT_LENGTH + 1)
    }
    return [line for line in output.lower().splitlines() if any(f in line for f in fragments)]
