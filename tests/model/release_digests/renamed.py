"""Run compute.py against the source tree with its hashed classes and fields renamed.

Identifiers are renamed as modules are imported, and string literals are not, as in a refactoring.
"""

import ast
import runpy
import sys
from importlib.machinery import SourceFileLoader
from pathlib import Path
from types import CodeType

DIGESTS_DIR = Path(__file__).resolve().parent
RENAMED_CLASSES = {
    "Monitor",
    "EndpointSpec",
    "EndpointSource",
    "Policy",
    "LoadBalancer",
    "GuardSettings",
}
RENAMED_CLASSES |= {"HttpOptions", "Sourced", "Address", "Secret"}
RENAMED_FIELDS = {"rise", "dead_codes", "priority", "patterns", "down_after_s", "policy"}
RENAMED_FIELDS |= {"max_withdraw_total", "server_name", "rtype"}
RENAMED_IDENTIFIERS = RENAMED_CLASSES | RENAMED_FIELDS
original_get_code = SourceFileLoader.get_code


def get_renamed_code(loader: SourceFileLoader, fullname: str) -> CodeType | None:
    if not fullname.startswith("dnslb."):
        return original_get_code(loader, fullname)
    source = loader.get_source(fullname) or ""
    if not any(name in source for name in RENAMED_IDENTIFIERS):
        return original_get_code(loader, fullname)
    tree = ast.parse(source)
    for node in ast.walk(tree):
        for attribute in ("id", "attr", "name", "arg"):
            if (name := getattr(node, attribute, None)) in RENAMED_IDENTIFIERS:
                setattr(node, attribute, f"{name}_renamed")
    return compile(tree, loader.path, "exec", dont_inherit=True)


if __name__ == "__main__":
    SourceFileLoader.get_code = get_renamed_code
    runpy.run_path(str(DIGESTS_DIR / "compute.py"), run_name="__main__")
    guard = sys.modules["dnslb.model.state.decision_settings"].GuardSettings_renamed()
    assert repr(guard).startswith("GuardSettings_renamed(max_withdraw_total_renamed=")
