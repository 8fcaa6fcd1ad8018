"""The operator's command-line tool and console. Only `dnslbctl.client` is a public interface."""

__version__ = "0.14.0"
