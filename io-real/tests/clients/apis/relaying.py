"""A relay's work, by docs/reference/relay-api.md. A region is a function from a method and its members to the result."""

import contextlib

from servers import wait_until
from transports import Rest, result


def settings(region, *peers):
    return {"global_rooms.region": region, "global_rooms.peers": ",".join(peers)}


def caller(node, token=None):
    """It has a relay's token by default, and repeats a call after a temporary error."""
    token = token or node.mint("relay", "--relay")

    def call(method, **members):
        def final_reply():
            with contextlib.closing(Rest(node, token)) as rest:
                reply = rest.request("POST", "/rpc", {"id": 1, method: members})[2]
            return not reply.get("error", {}).get("temporary") and reply

        return result(wait_until(f"{method} is answered", final_reply))[method]

    return call


def carry(source, target, room="world"):
    """Returns the number of entries that the target has lacked."""
    to, position, count = target("status")["region"], None, 0
    while batch := source("export", room=room, to=to, after=position).get("batch"):
        imported = target("import", room=room, batch=batch)
        assert imported["position"] != position, "the import has made no progress"
        position, count = imported["position"], count + imported["imported"]
    source("confirm", room=room, to=to, position=position)
    return count


def merged(region, room="world"):
    """The id and the current body of each message."""
    page = region("history", room=room, order="merged", current=True, consistency="linearizable")
    return [(message["origin"]["id"], message.get("body")) for message in page["messages"]]
