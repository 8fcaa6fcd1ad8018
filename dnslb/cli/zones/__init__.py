"""The commands that read or change zones without a daemon: ``plan``, ``adopt`` and ``fence``."""
