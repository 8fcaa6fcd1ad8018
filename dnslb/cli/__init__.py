"""The ``dnslb`` program: its entry point, and one module or package for each command."""
