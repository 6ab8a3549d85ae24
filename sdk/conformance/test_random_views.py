"""Timelines and an inbox after random operations and faults. A seed fixes the choices, but not the timing."""

import random

import pytest

from cluster import new_key, token
from proxy import event_of
from views import SEEDS, Inbox, Timeline

STEPS = 70
KEYLESS = {"read", "inbox_set", "block", "unblock"}
INBOX_CHANGES = [{name: value} for name in ("hidden", "silenced") for value in (True, False)]
INBOX_CHANGES.append({"hidden": True, "until_message": True})


class Run:
    def __init__(self, seed, cluster, proxy, driver, device, user, verify):
        self.random, self.cluster, self.proxy, self.driver = random.Random(seed), cluster, proxy, driver
        self.user, self.owner = user, f"{user}.owner"
        self.rooms = [f"{user}.{name}" for name in "abc"]
        # How often each of the next entries is delivered.
        self.copies = []
        # Without `verify`, timelines get summaries, and cannot tell a lost entry from one that is left out.
        self.faults = [0, 2] if verify else [2]
        for room in self.rooms:
            self.create(room)
        proxy.heal(self.on_frame)
        driver.send("connect", edges=proxy.urls, verify=verify)
        variants = [{}, {"limit": 6}, {"thread": "2"}]
        self.timelines = [Timeline(driver, device, self.rooms[0], page_size=3, **options) for options in variants]
        self.inbox = Inbox(driver, device, page_size=2)

    def on_frame(self, link, message):
        if event_of(message) and (copies := self.copies):
            for _ in range(copies.pop()):
                link.send(message)
            return True

    def act(self, actor, method, **params):
        """Random operations are often refused, such as an edit of an erased message. None may be malformed."""
        reply = self.cluster.reply(method, token(actor), **params, **({} if method in KEYLESS else {"key": new_key()}))
        assert reply.get("error", {}).get("name") not in ("malformed", "unknown_method"), reply

    def create(self, room):
        self.act(self.owner, "room_create", room=room)
        self.act(self.owner, "publish", room=room, body="root")
        self.admit(room)

    def admit(self, room):
        # As the backend, because the user may have blocked the owner.
        self.cluster.call("member_set", room=room, key=new_key(), user=self.user)

    def replace(self, room):
        self.act(self.owner, "room_delete", room=room)
        self.create(room)

    def step(self):
        pick, act, user, owner = self.random.choice, self.act, self.user, self.owner
        room = pick(self.rooms + self.rooms[:1] * 6)
        entries = self.cluster.call("history", room=room, limit=25, consistency="linearizable")["messages"]
        # A generator of its own, because the number of entries depends on the timing.
        pick_entry = random.Random(self.random.random()).choice
        target = pick_entry([entry for entry in entries if entry["kind"] == 1] or entries)
        at, actor, timeline = {"room": room, "seq": target["seq"]}, pick([owner, user]), pick(self.timelines)
        text, emoji = f"t{self.random.randrange(10**6)}", pick("👍🐯")
        mentions = pick([{}, {"mentions": [user]}, {"mentions": [owner]}])
        parent = pick([{}, {"parent": "2"}, {"parent": target["seq"]}])
        actions = [
            (20, lambda: act(actor, "publish", room=room, body={"text": text}, **parent, **mentions)),
            (10, lambda: act(target["author"], "edit", **at, body=text, **mentions)),
            (18, lambda: act(actor, "react", **at, emoji=emoji)),
            (8, lambda: act(actor, "react", **at, emoji=emoji, remove=True)),
            (10, lambda: act(owner, "erase", room=room, seq=pick_entry(entries)["seq"])),
            (6, lambda: timeline.send(text, **mentions)),
            (2, lambda: timeline.cancel(timeline.send(text))),
            (8, lambda: timeline.start("view_load", side=pick(["older", "older", "newer"]))),
            (4, lambda: act(user, "read", **at)),
            (2, lambda: timeline.start("view_read")),
            (3, lambda: act(user, pick(["block", "unblock"]), user=owner)),
            (4, lambda: act(user, "inbox_set", room=pick(self.rooms), **pick(INBOX_CHANGES))),
            (2, lambda: act(owner, "room_update", room=room, title=text)),
            (1, lambda: act(owner, "member_remove", room=room, user=user)),
            (4, lambda: self.admit(room)),
            (0.5, lambda: self.replace(room)),
            (3, lambda: self.copies.append(pick(self.faults))),
            (2, self.proxy.disconnect),
            (15, lambda: self.proxy.heal(self.on_frame)),
        ]
        self.random.choices(actions, [weight for weight, _ in actions])[0][1]()
        timeline.assert_unique()

    def compare(self):
        self.copies = []
        self.proxy.heal(self.on_frame)
        self.admit(self.rooms[0])
        # Only a later entry reveals a lost one.
        self.act(self.owner, "publish", room=self.rooms[0], body="end")
        for view in [*self.timelines, self.inbox]:
            view.assert_current()


@pytest.mark.parametrize(("verify", "rounds"), [(True, 3), (False, 1)], ids=["entries", "summaries"])
@pytest.mark.parametrize("seed", SEEDS)
def test_random_operations(cluster, proxy, launch, device, user, seed, verify, rounds):
    run = Run(seed, cluster, proxy, launch(), device, user, verify)
    for number in range(rounds):
        for step in range(STEPS):
            if (seed % 3, number, step) == (0, 1, STEPS // 2):
                cluster.primary().kill()
            run.step()
        run.compare()
