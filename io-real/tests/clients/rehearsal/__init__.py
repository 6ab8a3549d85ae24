"""The dress rehearsal, which docs/internals/testing/rehearsal.md describes."""

import sys
from pathlib import Path

TESTS = Path(__file__).parents[1]
CHECKOUT = TESTS.parents[2]

# The process tests' helpers import each other by their bare names.
HELPERS = [
    "apis",
    "attachments",
    "operate",
    "operate/regions",
    "released",
    "search",
    "identity",
    "ingress",
    "matrix",
    "observe",
    "relay",
]
sys.path += [str(TESTS / name) for name in HELPERS] + [str(CHECKOUT / "sdk/conformance")]
