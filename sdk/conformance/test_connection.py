"""Failures of the network, an edge or the primary, in the middle of traffic."""

import time

from checks import assert_received, assert_stored
from cluster import DEADLINE, wait_until
from proxy import event_of, server_frame


def hold_at(proxy, body):
    """Withholds the reply to one publish. Returns a list that gets its link, once the message is committed."""
    held = []

    def hook(link, message):
        if "publish" in message and link.commands[message["id"]]["publish"]["body"] == body and not held:
            held.append(link)
            return True

    proxy.on_frame = hook
    return held


def test_cut_connections(cluster, proxy, client, room, user):
    cuts = {10, 30, 50}

    def cut_inside_a_frame(link, message):
        if (event := event_of(message)) and int(event["seq"]) in cuts:
            cuts.remove(int(event["seq"]))
            link.write(server_frame(message)[:40])
            link.cut()
            return True

    proxy.on_frame = cut_inside_a_frame
    client.subscribe(room)
    sent = client.publish(room, range(40))
    cluster.publish(room, *range(20))
    assert_stored(cluster, client, room, user, sent)
    assert_received(cluster, client, room)
    assert not cuts


def test_silent_connection(cluster, proxy, client, room, user):
    client.subscribe(room)
    proxy.links[0].is_silent = True
    sent = client.publish(room, range(5))
    cluster.publish(room, "missed")
    assert_stored(cluster, client, room, user, sent)
    assert_received(cluster, client, room)


def test_killed_primary(cluster, proxy, client, room, user):
    primary = cluster.primary()

    def kill_during_a_publish(link, message):
        if message.get("publish", {}).get("body") == 30:
            primary.process.kill()

    proxy.on_command = kill_during_a_publish
    client.subscribe(room)
    sent = client.publish(room, range(100))
    primary.process.wait(DEADLINE)
    assert_stored(cluster, client, room, user, sent)
    assert_received(cluster, client, room)
    assert cluster.primary() is not primary


def test_killed_edge(cluster, proxy, client, room, user):
    held = hold_at(proxy, 20)
    client.subscribe(room)
    sent = client.publish(room, range(60))
    wait_until("a reply is withheld", lambda: held)[0].edge.kill()
    cluster.publish(room, "missed")
    assert_stored(cluster, client, room, user, sent)
    assert_received(cluster, client, room)
    assert proxy.links[-1].edge is not held[0].edge


def test_stopping_edge(cluster, proxy, client, room, user):
    notices = []

    def lengthen_the_delay(link, message):
        if notice := message.get("push", {}).get("going_away"):
            # Longer than a first backoff, so that the two can be told apart.
            notice.update(delay_ms=800, jitter_ms=100)
            notices.append(time.monotonic())
            link.send(message)
            return True

    proxy.on_frame = lengthen_the_delay
    client.subscribe(room)
    sent = client.publish(room, range(30))
    proxy.links[0].edge.process.terminate()
    proxy.links[0].edge.process.wait(DEADLINE)
    wait_until("the client has reconnected", lambda: proxy.links[1:])
    assert proxy.links[1].opened - notices[0] >= 0.79
    sent |= client.publish(room, range(30, 40))
    assert_stored(cluster, client, room, user, sent)
    assert_received(cluster, client, room)
    assert proxy.links[-1].edge is not proxy.links[0].edge


def test_reconnects_pause_and_are_reported(proxy, client):
    proxy.disconnect()
    client.wait("the loss of the connection", lambda: client.all("state")[-1]["state"] != "connected")
    # A window to count in. With full jitter, 12 attempts fit into it less than once in a billion runs.
    before, began = proxy.attempts, time.monotonic()
    time.sleep(0.5)
    assert proxy.attempts - before < 12 * (time.monotonic() - began) / 0.5
    proxy.heal()
    client.expect("state", 2, state="connected")
    assert not client.all("state", state="closed")


def test_reconnect_names_cluster_and_floor(cluster, proxy, client, room):
    client.subscribe(room)
    cluster.publish(room, "seen")
    client.wait_for_entry(room, 2)
    proxy.links[0].cut()
    client.expect("live", 2, room=room)
    login = proxy.params("connect")[-1]
    assert login["cluster"] == cluster.id
    floor = login.get("floors", {}).get("1") or login["floor"]
    assert int(floor) >= int(cluster.history(room)[-1]["op"])


def test_end_of_input_closes_the_client(proxy, client, room):
    client.subscribe(room)
    client.process.stdin.close()
    assert client.process.wait(DEADLINE) == 0
    wait_until("the connection is closed", lambda: all(link.is_closed for link in proxy.links))
