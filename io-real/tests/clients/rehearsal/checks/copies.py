"""The rules that compare history with what follows it: views, the change stream, webhooks, search and files."""

from collections.abc import Iterator

from rehearsal.checks.findings import Finding, compare, require
from rehearsal.checks.history import entry_at
from rehearsal.expected import HANDSHAKE, Expected, path_of, streamed_copies
from rehearsal.observe.observed import Entry, Message, Observed
from rehearsal.record import Failed, Loss, Record, StreamRestart

STREAM = "the change stream"


def views_show_history(record: Record, observed: Observed) -> Iterator[Finding]:
    yield from require(any(view.messages for view in observed.views), "views", "timeline with a message")
    failed = {failure.marker for failure in record.all(Failed)}

    for view in observed.views:
        path = f"{view.tenant}/{view.room}"
        subject = f"{path} for {view.user} ({view.sdk})"
        if view.status != "ready":
            yield Finding("views", f"the timeline of {subject} is {view.status}")

        messages = [it for it in view.messages if it.status != "failed" or it.marker not in failed]
        shown = [Message(message.seq, message.marker) for message in messages]
        yield from compare("views", f"the timeline of {subject}", observed.current(path), shown)

        head = len(observed.history.get(path, []))
        if view.inbox_head != head:
            yield Finding("views", f"the inbox has {subject} at {view.inbox_head} in place of {head}")


def rooms_to_compare(observed: Observed, copy: dict[str, list[Entry]]) -> list[str]:
    """The rooms of history, and any other room in which the copy has a text.

    History is read only for the rooms of the record. The others, such as the room that fills a disk, have no markers.
    """
    with_text = {path for path, entries in copy.items() if any(entry.marker for entry in entries)}
    return sorted(observed.history.keys() | with_text)


def the_stream_has_history(record: Record, observed: Observed) -> Iterator[Finding]:
    copies = streamed_copies(record)
    for path in rooms_to_compare(observed, observed.changes):
        entries = observed.history.get(path, [])
        yield from compare(STREAM, f"{path} from the start", entries, observed.changes.get(path, []))

        *dropped, kept = copies[path]
        chains = [(entry.seq, entry.chain) for entry in entries]
        yield from compare(STREAM, f"the follower's {path}", chains, [(entry.seq, entry.chain) for entry in kept])

        for copy in dropped:
            seqs = [entry.seq for entry in copy]
            yield from compare(STREAM, f"the follower's earlier {path}", range(1, len(seqs) + 1), seqs)


def only_a_loss_ends_a_cursor(record: Record, observed: Observed) -> Iterator[Finding]:
    for restart in record.all(StreamRestart):
        restarts = [it for it in record.all(StreamRestart, tenant=restart.tenant) if it.time <= restart.time]
        losses = [loss for loss in record.all(Loss) if loss.promoted <= restart.time]
        if len(restarts) > len(losses):
            yield Finding(STREAM, f"the cursor of {restart.tenant} was refused without a loss: {restart.error}")


def webhooks_deliver_history(record: Record, observed: Observed) -> Iterator[Finding]:
    """The receiver drops a repeated `webhook-id`, as the manual says."""
    expected = Expected(record)
    received = {path: [it.entry for it in deliveries] for path, deliveries in observed.webhooks.items()}
    ids: set[str] = set()

    for path in rooms_to_compare(observed, received):
        entries = observed.history.get(path, [])
        delivered: list[int] = []
        for delivery in observed.webhooks.get(path, []):
            seq = delivery.entry.seq
            if not is_same(delivery.entry, entry_at(observed, path, seq)):
                if not expected.lost_at(path, seq):
                    yield Finding("webhooks", f"history of {path} lacks the delivered {delivery.entry}")
            elif delivery.id not in ids:
                delivered.append(seq)
            ids.add(delivery.id)

        due = [entry.seq for entry in entries if entry.kind != HANDSHAKE]
        yield from compare("webhooks", f"the entries of {path}", due, delivered)


def is_same(delivered: Entry, stored: Entry | None) -> bool:
    if stored and stored.is_erased:
        return delivered.chain == stored.chain
    return delivered == stored


def search_finds_history(record: Record, observed: Observed) -> Iterator[Finding]:
    for path in observed.history:
        yield from compare("search", f"the hits in {path}", observed.searchable(path), observed.search.get(path, []))


def files_are_intact(record: Record, observed: Observed) -> Iterator[Finding]:
    served = observed.served()
    files = [file for file in Expected(record).files.values() if file.message in served]

    yield from require(files, "files", "message with a file")
    for file in files:
        outcome = observed.downloads.get(file.marker)
        if outcome != file.sha256:
            yield Finding("files", f"the download of {file.id} for {file.message} in {path_of(file)} gave {outcome}")


RULES = (
    views_show_history,
    the_stream_has_history,
    only_a_loss_ends_a_cursor,
    webhooks_deliver_history,
    search_finds_history,
    files_are_intact,
)
