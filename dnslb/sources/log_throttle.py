"""Keeps logs short by suppressing repeated warnings."""

REPEAT_AFTER_S = 3600.0
TRACKED_WARNINGS_MAX = 1000


class RepeatedWarningFilter:
    """Suppresses duplicate warnings: the same one is logged at most once per `REPEAT_AFTER_S`."""

    def __init__(self) -> None:
        self._logged_mono_by_key: dict[tuple[object, ...], float] = {}

    def should_log(self, key: tuple[object, ...], now_mono: float) -> bool:
        """Return whether the warning identified by ``key`` should be logged now."""
        logged_at = self._logged_mono_by_key.pop(key, None)
        if len(self._logged_mono_by_key) >= TRACKED_WARNINGS_MAX:
            del self._logged_mono_by_key[next(iter(self._logged_mono_by_key))]
        if logged_at is not None and now_mono - logged_at < REPEAT_AFTER_S:
            self._logged_mono_by_key[key] = logged_at
            return False
        self._logged_mono_by_key[key] = now_mono
        return True
