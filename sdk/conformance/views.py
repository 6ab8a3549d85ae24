"""A driver's views, and their comparison with the server's state."""

import os
import time

from cluster import DEADLINE

SEED_BOUNDS = [int(seed) for seed in os.environ.get("SEEDS", "3").split("-")]
SEEDS = range(SEED_BOUNDS[0], SEED_BOUNDS[-1] + 1)


def eventually(check):
    """Repeats a check until it passes, and otherwise fails with its last difference."""
    deadline = time.monotonic() + DEADLINE
    while True:
        try:
            return check()
        except AssertionError:
            if time.monotonic() > deadline:
                raise
        time.sleep(0.03)


def numbers(item, *names):
    return {name: int(item.get(name) or 0) for name in names}


def message_essence(message):
    reactions = sorted((r["emoji"], int(r["count"]), bool(r.get("own"))) for r in message.get("reactions") or [])
    flags = {name: bool(message.get(name)) for name in ("edited", "erased", "blocked", "mentioned")}
    rest = {name: message.get(name) for name in ("status", "author", "body")}
    if origin := message.get("origin"):
        rest["origin"] = origin["region"], origin["id"], numbers(origin, "seq", "stamp")
    return numbers(message, "seq", "parent", "replies", "unread_replies") | flags | rest | {"reactions": reactions}


def room_essence(item):
    last = item.get("last") and (int(item["last"]["seq"]), item["last"].get("body"))
    rest = {name: item.get(name) or None for name in ("room", "title", "role", "silenced", "meta")}
    rest["notify"] = item.get("notify") or "all"
    return rest | numbers(item, "head", "read", "unread", "mentions", "first_mention") | {"last": last}


def messages_of(value):
    return value.get("messages") or []


def seqs(value):
    return [int(message.get("seq") or 0) for message in messages_of(value)]


class View:
    """`device` calls the server directly, as the driver's user."""

    def __init__(self, driver, device, kind, **options):
        self.driver, self.device, self.name = driver, device, f"{kind}{next(driver.ids)}"
        self.do(kind, **options)

    def start(self, do, **members):
        return self.driver.start(do, view=self.name, **members)

    def do(self, do, **members):
        return self.driver.result(self.start(do, **members))

    def ready(self):
        value = self.do("view_get")
        assert value["status"] == "ready" and not value.get("cached"), repr(value)
        return value

    def loaded(self):
        return eventually(self.ready)

    def wait(self, condition):
        def check():
            value = self.do("view_get")
            # pytest shortens a message that is not a string.
            assert condition(value), repr(value)
            return value

        return eventually(check)

    def assert_current(self):
        """Waits until the view equals the server's state, and returns what was compared."""
        return eventually(self.compare)


class Timeline(View):
    def __init__(self, driver, device, room, **options):
        super().__init__(driver, device, "timeline", room=room, **options)
        self.query = {"room": room, "order": "merged"} | {
            name: options[name] for name in options.keys() & {"thread", "replies"}
        }
        self.limit = options.get("limit", 1000)

    def send(self, body, **options):
        return self.do("view_send", body=body, **options)["message"]

    def cancel(self, message):
        return self.do("view_cancel", message=message).get("cancelled", False)

    def expect(self, *expected):
        """Waits for exactly these pairs of a body and a status, and returns the messages."""

        def pairs(value):
            return tuple((message.get("body"), message["status"]) for message in value.get("messages") or [])

        return self.wait(lambda value: pairs(value) == expected).get("messages")

    def assert_unique(self):
        messages = self.do("view_get").get("messages") or []
        positions = [seq for message in messages if (seq := int(message.get("seq") or 0))]
        assert len({message["id"] for message in messages}) == len(messages), repr(messages)
        assert len(set(positions)) == len(positions), repr(messages)

    def load_newest(self):
        """Pages to the newest message, and then back while a page surely fits."""
        for _ in range(200):
            value = self.ready()
            messages = [message for message in value.get("messages") or [] if message["status"] != "failed"]
            if not value.get("has_newer") and not (value.get("has_older") and len(messages) <= self.limit // 2):
                return messages, value.get("has_older")
            self.do("view_load", side="newer" if value.get("has_newer") else "older")
        raise AssertionError(f"paging does not end: {value}")

    def compare(self):
        messages, has_older = self.load_newest()
        page = self.device("history", **self.query, current=True, limit=200, consistency="linearizable")
        blocked = self.device("blocks", consistency="linearizable")["users"]
        expected = [entry | {"status": "sent", "blocked": entry["author"] in blocked} for entry in page["messages"]]
        actual = list(map(message_essence, messages))
        assert len(actual) <= self.limit
        assert actual == list(map(message_essence, expected[-len(actual) :] if has_older else expected)), self.query
        return actual


class Inbox(View):
    def __init__(self, driver, device, **options):
        super().__init__(driver, device, "inbox", **options)

    def compare(self):
        value = self.ready()
        if value.get("has_more"):
            self.do("view_load", side="more")
        actual, expected = (
            numbers(inbox, "unread", "mentions") | {"rooms": list(map(room_essence, inbox.get("rooms") or []))}
            for inbox in (value, self.device("rooms", consistency="linearizable"))
        )
        assert actual == expected and not value.get("has_more")
        return actual


class Room(View):
    def __init__(self, driver, device, room):
        super().__init__(driver, device, "room", room=room)
        self.room = room

    def compare(self):
        actual = self.ready()["info"]
        expected = self.device("room_info", room=self.room, consistency="linearizable")
        for name in ("title", "meta", "role"):
            assert (actual.get(name) or None) == (expected.get(name) or None)


class Members(View):
    def __init__(self, driver, device, room):
        super().__init__(driver, device, "members", room=room)
        self.room = room

    def compare(self):
        actual, expected = (
            [(member["user"], member["role"]) for member in page.get("members") or []]
            for page in (self.ready(), self.device("members", room=self.room, consistency="linearizable"))
        )
        assert actual == expected
