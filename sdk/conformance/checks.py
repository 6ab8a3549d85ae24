"""Comparisons of what a driver reported with the server's history."""


def essence(entries):
    return [(int(e["epoch"]), int(e["seq"]), int(e["kind"]), e["author"], e.get("body")) for e in entries]


def assert_stored(cluster, driver, room, user, sent):
    """The user's messages are in the room once and in order, each where its result says."""
    reported = [(int(driver.result(number)["seq"]), body) for number, body in sent.items()]
    assert messages(cluster, room, user) == reported


def messages(cluster, room, user):
    return [(int(e["seq"]), e["body"]) for e in cluster.history(room) if (e["kind"], e["author"]) == (1, user)]


def assert_received(cluster, driver, room, first=1):
    """The driver has delivered the room's entries from `first` on, once and in order, without an interruption."""
    # A duplicate of the last entry would arrive before this one.
    cluster.publish(room, "end")
    history = cluster.history(room, first)
    driver.wait_for_entry(room, history[-1]["seq"])
    assert essence(driver.all("event", room=room)) == essence(history)
    assert driver.all("discontinuity", room=room) + driver.all("ended", room=room) == []


def copy_of(driver, room):
    """The entries that an application holds if it drops those that are retracted."""
    entries = []
    for line in driver.lines:
        if line.get("room") == room and line["type"] == "event":
            entries.append(line)
        elif line.get("room") == room and line.get("reason") == "retracted":
            entries = [entry for entry in entries if int(entry["seq"]) < int(line["first"])]
    return entries
