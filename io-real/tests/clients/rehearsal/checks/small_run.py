"""The record and the observation of a small, faultless rehearsal, in which the tests of the checks plant faults."""

import dataclasses
from collections.abc import Collection
from typing import Any

from rehearsal import record as facts
from rehearsal.checks import CHECKS, Rule, access, alerts, copies, erasure, history, resources, subscriptions
from rehearsal.checks.history import ROOM_KINDS, SDKS
from rehearsal.checks.resources import ALLOWANCES
from rehearsal.expected import EDIT, MESSAGE
from rehearsal.observe.observed import Delivery, Entry, Hit, Observed, Read, Store
from rehearsal.users.views import View, ViewMessage

TENANT = "acme"
ROOM = "private"
PATH = f"{TENANT}/{ROOM}"
# The run has no devices, no homeserver and no peer, so it cannot satisfy their rules.
RULES = {rule for it in (access, alerts, copies, erasure, history, resources, subscriptions) for rule in it.RULES}


class SmallRun:
    """Each fact takes a second. A room is named for its kind, and a marker for its purpose."""

    def __init__(self) -> None:
        self.record = facts.Record()
        self.observed = Observed(alerts=[])
        self.now = 0

        for kind in ROOM_KINDS:
            self.add(facts.Room, room=kind, kind=kind, members=["ada", "bob"])
            for sdk in SDKS:
                self.send(f"{sdk}-{kind}", room=kind, sdk=sdk)

        for marker in ("kept", "erased"):
            self.add(facts.File, marker=f"{marker}-file", message=marker, user="ada", id=marker, sha256="digest")
            self.show(self.send(marker))
        self.erase("erased")
        self.show(self.send("edit", edits="kept"))

        self.delete_guest()
        self.block("bob")
        self.remove("bob")
        self.add(facts.ForbiddenRead, user="bob", method="history", error="not_member", began=self.now)
        self.add(facts.AlertSample, firing=["Down"])
        self.add(facts.Outage, name="an outage", began=self.now, alerts=["Down"])
        for resource in ALLOWANCES:
            self.sample("a", resource, [100] * 12)

    @property
    def history(self) -> list[Entry]:
        return self.observed.history[PATH]

    def add(self, fact: type[facts.F], /, **fields: Any) -> facts.F:
        self.now += 1
        defaults = {"tenant": TENANT, "room": ROOM} if issubclass(fact, facts.RoomFact) else {}
        return self.record.add(fact(**{"time": self.now, **defaults, **fields}))

    def attempt(self, marker: str, **fields: Any) -> facts.Attempt:
        return self.add(facts.Attempt, **{"marker": marker, "user": "ada", "sdk": "js", **fields})

    def store(self, attempt: facts.Attempt) -> Entry:
        entries = self.observed.history.setdefault(f"{TENANT}/{attempt.room}", [])
        parent = self.entry(attempt.edits).seq if attempt.edits else None
        kind = EDIT if parent else MESSAGE
        entries.append(Entry(len(entries) + 1, kind, attempt.user, f"chain-{attempt.marker}", attempt.marker, parent))
        return entries[-1]

    def commit(self, attempt: facts.Attempt) -> Entry:
        entry = self.store(attempt)
        self.add(facts.Ack, room=attempt.room, marker=attempt.marker, seq=entry.seq)
        return entry

    def send(self, marker: str, **fields: Any) -> Entry:
        return self.commit(self.attempt(marker, **fields))

    def show(self, entry: Entry, user: str = "ada") -> None:
        self.add(facts.Shown, user=user, seq=entry.seq, marker=entry.marker, subscription=user)

    def entry(self, marker: str) -> Entry:
        return next(entry for entry in self.history if entry.marker == marker)

    def alter(self, marker: str, /, **fields: Any) -> None:
        entry = self.entry(marker)
        self.history[entry.seq - 1] = dataclasses.replace(entry, **fields)

    def erase(self, marker: str) -> None:
        self.add(facts.Erasure, marker=marker)
        self.alter(marker, marker=None, is_erased=True)

    def remove(self, user: str) -> None:
        self.add(facts.Membership, user=user, is_member=False, began=self.now, seq=len(self.history))

    def block(self, target: str) -> None:
        self.add(facts.Block, room="direct", user="ada", target=target, is_blocked=True, began=self.now)
        self.attempt("unwanted", room="direct", user=target)
        self.add(facts.Failed, room="direct", marker="unwanted", error="blocked")

    def delete_guest(self) -> None:
        self.add(facts.Room, room="lounge", kind="private", members=["ada", "guest"])
        welcome = self.send("welcome", room="lounge")
        self.add(facts.Shown, room="lounge", user="guest", seq=welcome.seq, marker=welcome.marker)
        self.add(facts.Deletion, tenant=TENANT, user="guest", erases=False, began=self.now)
        self.send("farewell", room="lounge")

    def lose_last_entry(self, cut: float = 0) -> Entry:
        entry = self.history.pop()
        identity = {"seq": entry.seq, "kind": entry.kind, "author": entry.author, "marker": entry.marker}
        self.add(facts.LostEntry, shard=1, op=1, **identity)
        self.add(facts.Loss, cut=cut, promoted=self.now)
        return entry

    def sample(self, name: str, resource: Any, values: list[int], since: int = 2) -> None:
        for time, value in enumerate(values, since):
            self.record.add(facts.ResourceSample(time=time, name=name, resource=resource, value=value))

    def observe(self) -> Observed:
        """Makes everything that follows history agree with it."""
        observed = self.observed
        for path, entries in observed.history.items():
            room = path.split("/")[1]
            messages = [ViewMessage(it.seq, "ada", it.marker, "sent") for it in observed.current(path)]
            observed.views.append(View(TENANT, "ada", "js", room, "ready", messages, len(entries)))
            observed.changes[path] = list(entries)
            observed.webhooks[path] = [Delivery(f"{path}/{entry.seq}", entry) for entry in entries]
            observed.search[path] = observed.searchable(path)
            for entry in entries:
                self.add(facts.Streamed, room=room, seq=entry.seq, chain=entry.chain)

        observed.downloads = {"kept-file": "digest", "erased-file": "attachment_unknown"}
        observed.objects = ["kept"]
        for method in ("history", "search"):
            observed.reads += [Read(PATH, "ada", method, True), Read(PATH, "bob", method, False)]
        observed.hits = [Hit(PATH, "ada", "edit"), Hit(f"{TENANT}/bulk", "bob", None)]

        served = observed.served()
        shared = [entry.marker for entry in observed.history[f"{TENANT}/global"]]
        stores: dict = {
            "node": served,
            "index": served,
            "peer": shared,
            "bucket": ["kept-file"],
            "bridge": [],
            "logs": [],
        }
        observed.stores = [Store(kind, kind, dict.fromkeys(markers, "a file")) for kind, markers in stores.items()]
        return observed

    def stored(self, kind: str) -> dict[str, str]:
        return next(store.markers for store in self.observed.stores if store.kind == kind)

    def failures(self, rules: Collection[Rule] = RULES) -> list[str]:
        if not self.observed.views:
            self.observe()

        failures = []
        for name, check in CHECKS.items():
            for rule in (rule for rule in check.rules if rule in rules):
                failures += [f"{name}: {it.place}: {it.message}" for it in rule(self.record, self.observed)]
        return failures
