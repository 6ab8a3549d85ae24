"""What the record says about each text on the Matrix side. The quotations are from docs/operating/matrix.md."""

from rehearsal.expected import Expected, Text, path_of
from rehearsal.record import Deletion, ErasureAttempt, Link, LostEntry, OperatorStep, Record


class ExpectedInMatrix(Expected):
    def __init__(self, record: Record) -> None:
        super().__init__(record)
        self.links = {path_of(link): link for link in record.all(Link)}
        # Also the entries whose acknowledgements have not arrived.
        self.lost_by_cluster = {entry.marker for entry in record.all(LostEntry)}
        self.lost_by_cluster |= {marker for marker, text in self.texts.items() if text.is_lost}
        self.left_by_old_bridge = self.files_erased_before_upgrade(record)

    def files_erased_before_upgrade(self, record: Record) -> set[str]:
        """The bridge of 0.1.2 neither deletes nor lists the file of an event that it redacts."""
        upgraded = max((step.time for step in record.all(OperatorStep, name="upgrade")), default=0)
        messages = {it.marker for it in record.all(ErasureAttempt) if it.time < upgraded}
        users = {(it.tenant, it.user) for it in record.all(Deletion) if it.began < upgraded}
        return {it.marker for it in self.files.values() if it.message in messages or (it.tenant, it.user) in users}

    def is_due(self, text: Text) -> bool:
        attempt = text.attempt
        link = self.links.get(path_of(attempt))
        # "A link begins when you run `link`, without earlier history".
        if not link or attempt.time < link.time:
            return False
        # "Events that the homeserver has lost are not sent again".
        if attempt.marker in self.lost_by_homeserver:
            return False
        if attempt.edits and not self.is_due(self.texts[attempt.edits]):
            return False

        if attempt.sdk == "matrix":
            return text.ack is not None and not text.may_be_erased
        return text.must_exist

    def removed(self) -> set[str]:
        """The markers of the texts that must be redacted, and of the files that must be deleted."""
        return {
            marker for marker in self.gone() - self.left_by_old_bridge if self.is_within_reach(self.text_of(marker))
        }

    def is_within_reach(self, text: Text) -> bool:
        # "Lost messages stay in Matrix". A homeserver cannot delete a file that its older database lacks.
        message = text.attempt.edits or text.attempt.marker
        is_lost = message in self.lost_by_cluster or message in self.lost_by_homeserver
        return path_of(text.attempt) in self.links and not is_lost
