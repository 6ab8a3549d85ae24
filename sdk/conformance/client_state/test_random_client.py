"""A client under random sends, refusals, view changes, token renewals, cuts and restarts.

No message is lost silently, and every view ends equal to the server. A seed fixes the choices, but not the timing.
"""

import itertools
import random
from collections import Counter

import pytest

from checks import messages
from cluster import new_key, token
from views import SEEDS, Inbox, Members, Room, Timeline, eventually, messages_of

EDIT = 3
ROUNDS = 2
STEPS = 50
TIMELINES_MAX = 4
# Each room begins with its creation and a message of the user.
ROOT = "2"
VARIANTS = [{}, {}, {"limit": 6}, {"thread": ROOT}, {"replies": False}, {"at": "unread"}, {"at": ROOT}]


def number_of(body):
    """The number of a message that the run has sent through the client, or None."""
    return int(body["number"]) if isinstance(body, dict) else None


class Run:
    def __init__(self, seed, cluster, proxy, start_app, device, user):
        self.choices = random.Random(seed)
        self.random = random.Random(seed)
        self.cluster = cluster
        self.proxy = proxy
        self.start_app = start_app
        self.device = device
        self.user = user

        self.numbers = itertools.count(1)
        # The room of each message, by its number.
        self.written = {}
        self.cancelled = set()
        # The room of each edit that was not cancelled, by its text.
        self.edits = {}
        # The failed messages that were retried or cancelled.
        self.resolved = set()

        self.rooms = [f"{user}.{name}" for name in "ab"]
        for room in self.rooms:
            cluster.call("room_create", room=room, key=new_key(), members=[user])
            device("publish", room=room, key=new_key(), body="root")
        cluster.settle()
        self.start()

    def start(self):
        self.app = self.start_app()
        # The other room is thus sometimes without a subscription.
        self.views = [kind(self.app, self.device, self.rooms[0]) for kind in (Room, Members)]
        self.views.append(Inbox(self.app, self.device))
        self.timelines = []
        self.open(self.random.choice(self.rooms))

    def restart(self, stop):
        stop()
        self.start()

    def open(self, room):
        if len(self.timelines) >= self.random.randint(1, TIMELINES_MAX):
            self.timelines.pop(0).do("view_close")
        self.timelines.append(Timeline(self.app, self.device, room, page_size=3, **self.random.choice(VARIANTS)))

    def send(self, timeline, padding=0, cancels=False):
        number = next(self.numbers)
        message = timeline.send({"number": number, "text": "x" * padding})
        self.written[number] = timeline.query["room"]
        if cancels and timeline.cancel(message):
            self.cancelled.add(number)

    def edit(self, room):
        text = f"edit {next(self.numbers)}"
        self.app.change("edit", room, ROOT, body=text)
        self.edits[text] = room

    def resolve(self, command):
        if failed := self.app.failed():
            entry = self.random.choice(failed)
            self.app.do(command, entry=entry["id"])
            number = number_of(entry.get("body"))
            self.resolved.add(number)
            if command == "failed_cancel":
                self.cancelled.add(number)
                self.edits.pop(str(entry.get("body")), None)

    def backend(self, method, room, **params):
        return self.cluster.call(method, room=room, key=new_key(), **params)

    def change_foreign_message(self, room, method, **params):
        page = self.cluster.call("history", room=room, current=True, consistency="linearizable")
        if targets := [it["seq"] for it in page["messages"] if it["author"] != self.user and not it.get("erased")]:
            self.backend(method, room, seq=self.random.choice(targets), **params)

    def lose_next_reply(self):
        def on_frame(link, frame):
            if "publish" in frame:
                self.proxy.disconnect()
                return True

        self.proxy.heal(on_frame)

    def step(self):
        # A generator for each step, because the number of its choices depends on the timing.
        self.random = random.Random(self.choices.random())
        pick = self.random.choice
        room = pick(self.rooms)
        timeline = pick(self.timelines)
        text = f"t{self.random.randrange(10**6)}"

        actions = [
            (20, lambda: self.send(timeline)),
            (3, lambda: self.send(timeline, padding=17_000)),
            (3, lambda: self.send(timeline, cancels=True)),
            (3, lambda: self.edit(room)),
            (4, lambda: self.app.change("react", room, ROOT, emoji="👍", remove=pick([True, False]))),
            (5, lambda: self.resolve("failed_retry")),
            (2, lambda: self.resolve("failed_cancel")),
            (4, lambda: self.backend("member_set", room, user=self.user, role=pick(["reader", "reader", "banned"]))),
            (6, lambda: self.backend("member_set", room, user=self.user, role="member")),
            (8, lambda: self.backend("publish", room, body=text, parent=pick(["0", ROOT]))),
            (2, lambda: self.change_foreign_message(room, "edit", body=text)),
            (2, lambda: self.change_foreign_message(room, "erase")),
            (2, lambda: self.backend("room_update", room, title=text)),
            (10, lambda: self.open(room)),
            (3, lambda: timeline.start("view_jump", at=pick(["end", "unread", ROOT]))),
            (3, lambda: timeline.start("view_load", side=pick(["older", "newer"]))),
            (3, lambda: timeline.start("view_read")),
            (2, lambda: self.app.do("background", background=pick([True, False]))),
            (4, lambda: self.app.do("set_token", token=token(self.user))),
            (3, self.proxy.disconnect),
            (2, self.lose_next_reply),
            (8, self.reconnect),
            (2, lambda: self.restart(self.app.kill)),
            (1, lambda: self.restart(self.app.close)),
        ]
        self.random.choices(actions, [weight for weight, _ in actions])[0][1]()
        pick(self.timelines).assert_unique()

    def reconnect(self):
        self.proxy.heal()
        # Without the wait, most steps would pass during the client's backoff.
        self.app.call("whoami")

    def expected(self, room):
        return {number for number, target in self.written.items() if target == room} - self.cancelled

    def committed(self, room):
        return Counter(filter(None, (number_of(body) for _, body in messages(self.cluster, room, self.user))))

    def in_doubt(self):
        """The messages that were sent twice under one key. A refusal of the repeat can hide a commit."""
        attempts = Counter((number_of(it["body"]), it["key"]) for it in self.proxy.params("publish"))
        return {number for (number, _), count in attempts.items() if count > 1}

    def assert_visible(self, room, timeline):
        shown = {number_of(it.get("body")) for it in messages_of(timeline.do("view_get")) if it["status"] != "sent"}
        assert self.expected(room) <= shown | self.committed(room).keys()

    def assert_settled(self, room, timeline):
        failed = Counter(filter(None, (number_of(it.get("body")) for it in self.app.failed() if it["room"] == room)))
        committed = self.committed(room)
        outcomes = committed + failed
        in_doubt = self.in_doubt()

        assert self.expected(room) <= outcomes.keys(), "a message is lost"
        assert outcomes.keys() - self.expected(room) <= in_doubt & self.resolved, "a cancelled message is left"
        assert all(count == 1 or number in in_doubt for number, count in outcomes.items()), outcomes
        assert all(count == 1 or number in self.resolved for number, count in committed.items()), committed
        self.assert_visible(room, timeline)
        self.assert_edits_settled(room)

        for view in [timeline, *(it for it in self.timelines if it.query["room"] == room)]:
            shown = Counter(number_of(it["body"]) for it in messages_of(view.do("view_get")) if it["status"] != "sent")
            assert shown <= failed, "a view still shows a message that was committed, retried or cancelled"

    def assert_edits_settled(self, room):
        failed = [it.get("body") for it in self.app.failed()]
        committed = [it.get("body") for it in self.cluster.history(room) if it["kind"] == EDIT]
        lost = [text for text, target in self.edits.items() if target == room and text not in failed + committed]
        assert not lost

    def check(self):
        witnesses = {room: Timeline(self.app, self.device, room) for room in self.rooms}
        for room, timeline in witnesses.items():
            eventually(lambda room=room, timeline=timeline: self.assert_visible(room, timeline))

        # Every seed thus has refusals, which the next round retries, cancels and carries across restarts.
        for timeline in witnesses.values():
            self.send(timeline, padding=17_000)

        self.reconnect()
        for room, timeline in witnesses.items():
            self.backend("member_set", room, user=self.user, role="member")
            eventually(lambda room=room, timeline=timeline: self.assert_settled(room, timeline))

        for view in [*witnesses.values(), *self.timelines, *self.views]:
            view.assert_current()
        for timeline in witnesses.values():
            timeline.do("view_close")


@pytest.mark.parametrize("seed", SEEDS)
def test_random_use_loses_nothing(cluster, proxy, start_app, device, user, seed):
    run = Run(seed, cluster, proxy, start_app, device, user)
    for _ in range(ROUNDS):
        for _ in range(STEPS):
            run.step()
        run.check()
