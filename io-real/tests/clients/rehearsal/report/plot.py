"""The plot of latency over time, with the operator's steps."""

import io

from matplotlib.figure import Figure

from rehearsal.record import OperatorStep, Record
from rehearsal.report.waits import waits_in

LATENCY_TICKS = {0.001: "1 ms", 0.01: "10 ms", 0.1: "100 ms", 1: "1 s", 10: "10 s", 100: "100 s"}


def plot_latency(record: Record) -> str:
    """An HTML element with one dot for each wait, at the time of its attempt."""
    waits = waits_in(record)
    if not waits:
        return "<p>No user has sent anything.</p>"

    def minute(time: float) -> float:
        return (time - waits[0].began) / 60

    figure = Figure(figsize=(11, 4.2), layout="constrained")
    axes = figure.add_subplot(yscale="log", xlabel="minutes", ylabel="from send to acknowledgement")
    axes.set_yticks(list(LATENCY_TICKS), list(LATENCY_TICKS.values()))
    axes.set_ylim(0.001, max(100, *(2 * wait.seconds for wait in waits)))
    axes.grid(axis="y", alpha=0.3)
    axes.margins(x=0.01)

    for sdk in sorted({wait.sdk for wait in waits}):
        minutes = [minute(wait.began) for wait in waits if wait.sdk == sdk]
        seconds = [wait.seconds for wait in waits if wait.sdk == sdk]
        axes.plot(minutes, seconds, ".", markersize=3, alpha=0.7, label=sdk, rasterized=True)
    figure.legend(loc="outside right center", frameon=False, markerscale=4)

    steps = record.all(OperatorStep)
    for step in steps:
        color = "#fbd5d5" if step.error else "#e8ecf2"
        axes.axvspan(minute(step.began), minute(step.time), facecolor=color, edgecolor="white", zorder=0)
    middles = [minute((step.began + step.time) / 2) for step in steps]
    axes.secondary_xaxis("top").set_ticks(middles, [step.name for step in steps], rotation=50, ha="left", size=9)

    output = io.StringIO()
    figure.savefig(output, format="svg", dpi=200)
    document = output.getvalue()
    return document[document.index("<svg") :]
