"""The chat features of 0.1.2 in use, and the answers that a later version must still give about them."""

import contextlib
from dataclasses import dataclass
from typing import Any

from servers import Node, wait_until
from transports import Rest, result

Json = dict[str, Any]
DEVICE = "000102030405060708090a0b0c0d0e0f"
LONG_NAME = "l" * 255
KEYED = {"room": "team", "body": "once", "idempotency_key": "once"}


@dataclass
class Backend:
    """A caller with a server token. It acts as the user after the method's name, and retries temporary errors."""

    node: Node
    token: str

    def reply(self, method: str, user: str | None = None, /, **fields: Any) -> Json:
        def final_reply() -> Json | None:
            with contextlib.closing(Rest(self.node, self.token)) as rest:
                reply = rest.request("POST", "/rpc", {"id": 1, "as": user, method: fields})[2]
            error = reply.get("error", {})
            # No relay runs here, so a wait for peers does not end by itself.
            return None if error.get("temporary") and error["name"] != "peers_awaited" else reply

        return wait_until(f"{method} is answered", final_reply)

    def __call__(self, method: str, user: str | None = None, /, **fields: Any) -> Json:
        return result(self.reply(method, user, **fields))[method]

    def refusal(self, method: str, user: str | None = None, /, **fields: Any) -> str:
        return self.reply(method, user, **fields)["error"]["name"]

    def bodies(self, room: str) -> list[Any]:
        page = self("history", room=room, current=True, consistency="linearizable")
        return [message.get("body") for message in page["messages"]]

    def await_deletion(self, user: str) -> None:
        wait_until(f"{user} is deleted", lambda: self("user_deletion", user=user)["state"] == "done")


def add(call: Backend) -> None:
    call("room_create", "ada", room="team", title="Team", members=["bob", "cy", "dee", "leaver", LONG_NAME])
    first = call("publish", "ada", room="team", body="first", mentions=["bob"], idempotency_key="first")["seq"]
    call("publish", "bob", room="team", body="regretted", mentions=["ada"], idempotency_key="regretted")
    call("publish", LONG_NAME, room="team", body="reply", parent=first)
    call("edit", "ada", room="team", seq=first, body="edited", mentions=["bob"])
    for emoji in "🐯👍":
        call("react", "bob", room="team", seq=first, emoji=emoji)
    call("publish", "ada", **KEYED)
    call("read", "cy", room="team", seq=first)
    call("member_set", room="team", user="dee", role="banned")

    call("user_set", user="ada", name="Ada", meta="m" * 500)
    call("user_set", user="bob", name="Bob", avatar="https://example.com/bob.png")
    call("inbox_set", "cy", room="team", silenced=True)
    call("report", "cy", room="team", seq=first, reason="spam")
    call("direct_open", "ada", users=["ada", "bob"])
    for user in ("dee", "forgiven"):
        call("block", "ada", user=user)

    call("room_create", room="ledger", members=["gone"], immutable=True)
    call("publish", "gone", room="ledger", body="kept")
    call("user_delete", user="gone", erase=True)
    call.await_deletion("gone")

    call("room_create", room="secret", members=["ada"], encrypted=True)
    call("handshake", "ada", room="secret", basis=1, data="AAAA", fence=True, idempotency_key="fence")
    for user in ("ada", "bob"):
        call("device_set", user, device=DEVICE, version=1, certificate="Y2VydA==", last_resort="A" * 400)
    call("room_create", room="closed", members=["ada"])


def remove(call: Backend) -> None:
    """Undoes a part of `add`, which deletes rows."""
    call("member_remove", room="team", user="leaver")
    call("react", "bob", room="team", seq=2, emoji="👍", remove=True)
    call("erase", room="team", seq=3)
    call("unblock", "ada", user="forgiven")
    call("user_set", user="bob", avatar="")
    call("device_remove", "bob", device=DEVICE)
    call("room_delete", room="closed")


def answers(call: Backend) -> Json:
    """The results of reads that do not depend on the time, without the fields that say where they were served."""

    def read(method: str, user: str | None = None, /, **fields: Any) -> Json:
        answer = call(method, user, consistency="linearizable", **fields)
        return {name: value for name, value in answer.items() if name not in ("op", "ops", "shard")}

    return {
        "entries": read("history", room="team"),
        "messages": read("history", "bob", room="team", current=True),
        "thread": read("history", room="team", thread=2),
        "reports": read("history", room="@reports"),
        "ledger": read("history", room="ledger"),
        "members": read("members", room="team"),
        "room": read("room_info", "bob", room="team"),
        "encrypted room": read("room_info", "ada", room="secret"),
        "inboxes": {user: read("rooms", user) for user in ("bob", "cy", "leaver", "gone")},
        "profiles": read("users", users=["ada", "bob"]),
        "blocks": read("blocks", "ada"),
        "devices": read("devices", users=["ada", "bob"]),
        "deleted room": call.refusal("room_info", room="closed", consistency="linearizable"),
    }


def assert_kept(recorded: Any, found: Any, where: str = "") -> None:
    """A later version may add fields to an object, and may change nothing else."""
    if isinstance(recorded, dict):
        assert recorded.keys() <= found.keys(), f"{where} lacks {recorded.keys() - found.keys()}"
        for name, value in recorded.items():
            assert_kept(value, found[name], f"{where}/{name}")
    elif isinstance(recorded, list):
        assert len(found) == len(recorded), f"{where}: expected {recorded}, found {found}"
        for index, value in enumerate(recorded):
            assert_kept(value, found[index], f"{where}/{index}")
    else:
        assert found == recorded, f"{where}: expected {recorded!r}, found {found!r}"


def assert_rules_hold(call: Backend) -> None:
    """Runs commands whose outcomes depend on the stored rows. It changes the `answers`."""
    assert call.refusal("publish", "dee", room="team", body="unwanted") == "banned"
    assert call.refusal("publish", "leaver", room="team", body="unwanted") == "not_member"
    assert call.refusal("publish", "ada", room="secret", body="AAAA", basis=1) == "basis_stale"
    assert call("key_package_claim", user="ada", device=DEVICE)["key_package"] == "A" * 400
    assert not call("users", users=["bob"], consistency="linearizable")["users"][0].get("avatar")

    for emoji in "🐯👍":
        call("react", "cy", room="team", seq=2, emoji=emoji)
    call("publish", LONG_NAME, room="team", body="later", parent=2, idempotency_key="later")
    first = call("history", room="team", current=True, consistency="linearizable")["messages"][0]
    assert {it["emoji"]: it["count"] for it in first["reactions"]} == {"🐯": 2, "👍": 1}
    assert call.bodies("team") == ["edited", None, "reply", "once", "later"]
