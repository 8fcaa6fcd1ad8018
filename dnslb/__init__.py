"""The dnslb daemon, its agent and its setup commands. Only `dnslb.api` is a public interface."""

__version__ = "0.14.0"
