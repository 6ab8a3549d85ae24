"""The result of a run, as text and as a page that needs no other file."""

import statistics
from html import escape
from pathlib import Path
from string import Template

from rehearsal.checks.access import reads_before_kicks
from rehearsal.record import Ack, Deletion, Erasure, ExcusedError, File, LostEntry, Record
from rehearsal.report.plot import plot_latency
from rehearsal.report.verdict import Verdict
from rehearsal.report.waits import waits_by_step

HEADINGS = ["step", "took", "median send", "longest: probes", "longest: any room"]
COUNTED = {
    "Acknowledged texts": Ack,
    "Files": File,
    "Erasures": Erasure,
    "Deleted accounts": Deletion,
    "Entries in an accepted loss": LostEntry,
    "Errors that a step explains": ExcusedError,
}


def print_summary(record: Record, verdicts: list[Verdict]) -> None:
    print(f"\n{totals(record)}\n")
    for name, *figures in [HEADINGS, *step_rows(record)]:
        print(name.ljust(24) + "".join(figure.rjust(19) for figure in figures))

    print()
    for verdict in verdicts:
        print(f"{verdict.outcome}  {verdict.claim}")
        for example in verdict.examples:
            print(f"          {example}")


def write_page(path: Path, seed: int, record: Record, verdicts: list[Verdict]) -> None:
    page = Template(Path(__file__).with_suffix(".html").read_text()).substitute(
        seed=seed,
        outcome="passed" if all(verdict.holds for verdict in verdicts) else "FAILED",
        totals=totals(record),
        plot=plot_latency(record),
        headings=elements("th", HEADINGS),
        steps="\n".join(f"<tr>{elements('td', row)}</tr>" for row in step_rows(record)),
        verdicts="\n".join(map(verdict_html, verdicts)),
    )
    path.write_text(page, encoding="utf-8")


def totals(record: Record) -> str:
    counts = {name: len(record.all(kind)) for name, kind in COUNTED.items()}
    counts["Matrix texts read before a kick"] = reads_before_kicks(record)
    return " ".join(f"{name}: {count:,}." for name, count in counts.items())


def step_rows(record: Record) -> list[list[str]]:
    rows = []
    for step, waits in waits_by_step(record).items():
        seconds = [wait.seconds for wait in waits]
        probe_seconds = [wait.seconds for wait in waits if wait.is_probe]
        row = [
            step.name if step else "outside the steps",
            f"{step.time - step.began:.0f} s" if step else "-",
            f"{statistics.median(seconds) * 1000:.0f} ms" if seconds else "-",
            f"{max(probe_seconds):.2f} s" if probe_seconds else "-",
            f"{max(seconds):.2f} s" if seconds else "-",
        ]
        rows.append(row)
    return rows


def verdict_html(verdict: Verdict) -> str:
    claim = f'<p><b class="{verdict.outcome}">{verdict.outcome}</b> {escape(verdict.claim)}</p>'
    return claim if verdict.holds else f"{claim}<ul>{elements('li', verdict.examples)}</ul>"


def elements(tag: str, texts: list[str]) -> str:
    return "".join(f"<{tag}>{escape(text)}</{tag}>" for text in texts)
