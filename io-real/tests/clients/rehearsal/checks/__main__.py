"""Repeats the checks on the folder of an earlier rehearsal: `python -m rehearsal.checks FOLDER`."""

import argparse
import sys
from pathlib import Path

from rehearsal.checks import check
from rehearsal.observe import Observed
from rehearsal.record import Record

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("folder", type=Path)
folder = parser.parse_args().folder

failures = check(Record.load(folder / "record.jsonl"), Observed.load(folder / "observed.json"))
for failure in failures:
    print(failure)
sys.exit(1 if failures else 0)
