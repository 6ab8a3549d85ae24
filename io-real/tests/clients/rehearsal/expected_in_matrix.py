"""What the record says about each text on the Matrix side. The quotations are from docs/operating/matrix.md."""

from rehearsal.expected import Expected, Text, path_of
from rehearsal.record import Link, LostEntry, Record


class ExpectedInMatrix(Expected):
    def __init__(self, record: Record) -> None:
        super().__init__(record)
        self.links = {path_of(link): link for link in record.all(Link)}
        # Also the entries whose acknowledgements have not arrived.
        self.lost_by_cluster = {entry.marker for entry in record.all(LostEntry)}
        self.lost_by_cluster |= {marker for marker, text in self.texts.items() if text.is_lost}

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
        return {marker for marker in self.gone() if self.is_within_reach(self.text_of(marker))}

    def is_within_reach(self, text: Text) -> bool:
        # "Lost messages stay in Matrix". A homeserver cannot delete a file that its older database lacks.
        message = text.attempt.edits or text.attempt.marker
        is_lost = message in self.lost_by_cluster or message in self.lost_by_homeserver
        return path_of(text.attempt) in self.links and not is_lost
