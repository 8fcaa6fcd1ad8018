"""The ``http`` and ``https`` checks."""
