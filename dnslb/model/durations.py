"""Formats durations as the configuration writes them."""


def format_duration(seconds: float) -> str:
    """Format ``seconds`` as a compact duration that `parse_duration` accepts."""
    if 0 < seconds < 1:
        return f"{seconds * 1000:.9g}ms"
    hours, remainder_s = divmod(seconds, 3600)
    minutes, remainder_s = divmod(remainder_s, 60)
    parts = [f"{n:.0f}{unit}" for n, unit in ((hours, "h"), (minutes, "m")) if n]
    if remainder_s or not parts:
        parts.append(f"{remainder_s:.9g}s")
    return "".join(parts)
