"""A data file at its limit, and the remedy that `status` gives."""

import json
import re

from accidents import Fragile


def publish_batch(chat, heads):
    """Sends 1 MB without waiting in between, and notes the rooms' heads. Returns whether all was accepted."""
    rooms = dict(enumerate(list(heads) * 4, 100))
    for number, room in rooms.items():
        chat.socket.send(json.dumps({"id": number, "publish": {"room": room, "body": "x" * 16_000}}))
    is_accepted = True
    while rooms:
        reply = chat.receive()
        room = rooms.pop(reply.get("id"), None)
        if "error" in reply:
            assert reply["error"]["name"] in ("storage_full", "overloaded"), reply
            is_accepted = False
        elif room:
            heads[room] = max(heads[room], int(reply["publish"]["seq"]))
    return is_accepted


def test_the_split_that_status_advises_makes_space_and_keeps_all_messages(tmp_path):
    with Fragile(tmp_path, names="a", settings={"shard.file_max_gib": 1}) as site:
        chat = site.start().chat("a", token=site["a"].mint("backend", "--server"))
        heads = {f"room-{number}": 0 for number in range(16)}
        for room in heads:
            chat.call("room_open", room=room)
        for _ in range(1_200):
            if not publish_batch(chat, heads) and site["a"].metric("storage_full"):
                break

        assert site.reports("data_file_full") == "unavailable"
        remedy = re.search("`tigerctl (tenant split .*?)`", site.ctl("status", code=1))[1]
        site.ctl(*remedy.replace("TENANT", "default").split())
        site.heals()
        for room, head in heads.items():
            assert site.publish(room, "more") == head + 1
            assert site.call("a", "history", room=room, limit=1)["history"]["first"] == "1"
