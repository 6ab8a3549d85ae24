"""Global rooms across two regions. The driver is in `eu`, which is the home."""

import random

import pytest

from cluster import new_key, wait_until
from proxy import Proxy, event_of, without_feature
from regions import Region
from views import SEEDS, Timeline


@pytest.fixture(scope="module")
def regions():
    with Region("eu", "us") as eu, Region("us", "eu") as us:
        eu.wait()
        us.wait()
        yield eu, us


class GlobalRoom:
    def __init__(self, regions, proxy, driver, user):
        (self.eu, self.us), self.proxy, self.driver, self.user = regions, proxy, driver, user
        self.name = f"room-{user}"
        driver.tokens = lambda: f"demo:{user}"
        driver.send("connect", edges=proxy.urls, verify=True)
        driver.call("room_create", room=self.name, kind="open", regions=["eu", "us"])
        self.merge()

    def merge(self):
        self.eu.carry(self.name, self.us)
        self.us.carry(self.name, self.eu)
        self.raise_floor()

    def raise_floor(self):
        """The test writes on other connections, so without this the driver's next page could lack those writes."""
        self.driver.call("history", room=self.name, limit=1, consistency="linearizable")

    def device(self, method, **params):
        return self.eu.call(method, bearer=f"demo:{self.user}", **params)

    def info(self):
        return self.device("room_info", room=self.name, consistency="linearizable")

    def timeline(self, **options):
        self.raise_floor()
        timeline = Timeline(self.driver, self.device, self.name, **options)
        timeline.wait(lambda value: value["status"] == "ready")
        return timeline

    def write(self, region, method, **params):
        return region.call(method, bearer=f"demo:{self.user}", room=self.name, key=new_key(), **params)["seq"]

    def publish(self, letters, **params):
        """One message for each letter, with capitals in `us`. The regions share a clock, so this is the merged order."""
        return [self.write(self.us if it.isupper() else self.eu, "publish", body=it, **params) for it in letters]


@pytest.fixture
def room(regions, launch, user):
    with Proxy(regions[:1]) as proxy:
        yield GlobalRoom(regions, proxy, launch(), user)


def expect(timeline, letters):
    return timeline.expect(*((letter, "sent") for letter in letters))


@pytest.mark.parametrize("in_thread", [False, True])
def test_late_messages_enter_only_the_loaded_window(room, in_thread):
    (root,) = room.publish("r")
    room.merge()
    parent, thread = ({"parent": root}, {"thread": root}) if in_thread else ({}, {})
    room.publish("aBcDeFgHi", **parent)
    newest, middle = room.timeline(page_size=2, **thread), room.timeline(page_size=1, limit=3, **thread)
    for _ in range(3):
        middle.do("view_load", side="older")
    expect(middle, "ceg")
    room.merge()
    assert [message["origin"]["region"] for message in expect(newest, "gHi")] == ["eu", "us", "eu"]
    expect(middle, "cDe")
    for side, letters in [("older", "BcD"), ("newer", "cDe"), ("newer", "DeF"), ("newer", "eFg")]:
        middle.do("view_load", side=side)
        expect(middle, letters)
    newest.assert_current()
    middle.assert_current()


def test_page_that_overtakes_late_messages(room):
    room.publish("abcDeFg")
    timeline = room.timeline(page_size=4, limit=4)
    timeline.do("view_load", side="older")
    expect(timeline, "abce")
    room.proxy.on_frame = lambda link, message: event_of(message)
    room.merge()
    timeline.do("view_load", side="newer")
    expect(timeline, "ceFg")
    room.proxy.disconnect()
    room.proxy.heal()
    expect(timeline, "DeFg")
    room.publish("h")
    expect(timeline, "eFgh")


def test_concurrent_changes(room):
    eu, us, write = room.eu, room.us, room.write
    edited, erased = room.publish("ab")
    room.merge()
    timeline = room.timeline()
    write(us, "edit", seq=erased, body="arrives erased")
    for region in (us, eu):
        write(region, "edit", seq=edited, body=region.name)
        write(region, "react", seq=edited, emoji="👍")
        write(region, "erase", seq=erased)
    for region in (eu, us):
        write(region, "react", seq=edited, emoji="🐯")
    write(us, "erase", seq=room.publish("CD")[0])
    room.merge()
    expect(timeline, ["eu", None, None, "D"])
    assert timeline.assert_current()[0]["reactions"] == [("🐯", 1, True), ("👍", 1, True)]


def test_erased_edit_behind_a_late_message(room):
    edit = room.write(room.eu, "edit", seq=room.publish("Ab")[1], body="c")
    room.merge()
    timeline = room.timeline()
    expect(timeline, "Ac")
    room.write(room.eu, "erase", seq=edit)
    expect(timeline, "Ab")


def test_marker_covers_a_late_message(room):
    room.us.publish(room.name, "A")
    room.eu.publish(room.name, "b")
    room.merge()
    timeline = room.timeline()
    expect(timeline, "Ab")
    assert room.info()["unread"] == 2
    timeline.do("view_read")
    wait_until("both are read", lambda: room.info()["unread"] == 0)


def test_retention_that_leaves_only_late_messages(room):
    late, long = "B" * 2000, "c" * 2000
    room.write(room.eu, "room_update", retain_bytes="2100")
    room.publish(["a", late, long])
    timeline = room.timeline(page_size=1)
    expect(timeline, [long])
    room.merge()
    wait_until("it has expired", lambda: room.info()["first"] == "5")
    room.raise_floor()
    room.proxy.disconnect()
    room.proxy.heal()
    expect(timeline, [late])


def test_refusal_names_the_home(room):
    us = {"url": f"http://127.0.0.1:{room.us.port}", "token": "demo-server:backend"}
    update = room.driver.start("admin", **us, method="room_update", params={"room": room.name, "title": "t"})
    assert (room.driver.error(update), room.driver.outcome(update)["home"]) == ((13018, "not_home"), "eu")


def test_server_without_the_feature(cluster, proxy, launch, device, user):
    proxy.on_frame, driver = without_feature("global"), launch()
    driver.send("connect", edges=proxy.urls)
    for method, params in [
        ("room_create", {"room": user, "regions": ["eu", "us"]}),
        ("room_update", {"room": user, "detach": "us"}),
        ("room_update", {"room": user, "home": "us"}),
        ("changes", {"global": True}),
    ]:
        assert driver.error(driver.start("call", method=method, params=params))[1] == "unsupported"
        assert not proxy.params(method)
    driver.call("room_create", room=user)
    cluster.publish(user, "a", "b")
    timeline = Timeline(driver, device, user, limit=1)
    timeline.assert_current()
    for side, letters in [("older", "a"), ("newer", "b")]:
        timeline.do("view_load", side=side)
        expect(timeline, letters)
    assert not any("after" in query for query in proxy.params("history"))


def random_step(room, root, timelines, generator):
    pick = generator.choice
    region, actor, timeline = pick([room.eu, room.us]), pick([room.user, "bob"]), pick(timelines)
    entries = region.call("history", room=room.name, limit=15)["messages"]
    target = pick([entry for entry in entries if entry["kind"] == 1] or entries)
    seq, text = target["seq"], f"t{generator.randrange(10**6)}"

    def act(user, method, **params):
        reply = region.reply(method, f"demo:{user}", room=room.name, key=new_key(), **params)
        assert reply.get("error", {}).get("name") not in ("malformed", "unknown_method"), reply

    actions = [
        (8, lambda: act(actor, "publish", body=text, parent=pick(["0", root, seq]))),
        (5, lambda: act(target["author"], "edit", seq=seq, body=text)),
        (8, lambda: act(actor, "react", seq=seq, emoji="👍", remove=pick([False, False, True]))),
        (3, lambda: act(room.user, "erase", seq=pick(entries)["seq"])),
        (1, lambda: timeline.send(text)),
        (3, lambda: timeline.start("view_load", side=pick(["older", "older", "newer"]))),
        (3, lambda: region.carry(room.name, room.us if region is room.eu else room.eu)),
    ]
    generator.choices(actions, [weight for weight, _ in actions])[0][1]()
    timeline.assert_unique()


@pytest.mark.parametrize("seed", SEEDS)
def test_random_merges(room, seed):
    generator, (root,) = random.Random(seed), room.publish("r")
    room.merge()
    variants = [{}, {"limit": 6}, {"thread": root}, {"thread": root, "limit": 4}]
    timelines = [room.timeline(page_size=2, **options) for options in variants]
    for _ in range(2):
        for _ in range(40):
            random_step(room, root, timelines, generator)
        room.merge()
        for timeline in timelines:
            timeline.assert_current()
