"""Receipts, checked with `tigerchat verify` and with the `cryptography` package."""

import json
import subprocess

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey

from servers import BINARY, wait_until
from transports import Grpc, Refused, Rest


def test_a_majority_signs_what_an_export_holds_and_any_change_is_noticed(cluster, tmp_path):
    nodes = cluster()
    node, dead, third = nodes.nodes
    ada = Rest(node, node.mint("ada"))
    ada("POST", "/rooms", {"room": "orders"})
    sent = [ada("POST", "/rooms/orders/messages", {"body": f"order {number}"}) for number in range(3)]
    dead.process.kill()
    receipt = ada("GET", "/rooms/orders/receipt?seq=3")
    assert (receipt["chain"], sorted(it["replica"] for it in receipt["signatures"])) == (sent[1]["chain"], [0, 2])
    members = " ".join(str(receipt[name]) for name in ("cluster", "shard", "tenant", "room", "epoch", "seq", "chain"))
    for it in receipt["signatures"]:
        key = Ed25519PublicKey.from_public_bytes(bytes.fromhex(it["key"]))
        key.verify(bytes.fromhex(it["signature"]), f"tigerchat.v1.receipt\0{members}\n".encode())
    assert Grpc(node, node.mint("ada")).call("Receipt", room="orders").chain.hex() == sent[2]["chain"]
    for user, query, code in [("bob", "", 13009), ("ada", "?seq=5", 14003), ("ada", "?seq=9", 14003)]:
        with pytest.raises(Refused) as refusal:
            Rest(node, node.mint(user))("GET", f"/rooms/orders/receipt{query}")
        assert refusal.value.code == code

    wait_until("it commits again", lambda: ada.request("PUT", "/rooms/other")[0] == 200)
    ada.publish("other", "text", "key")
    third.process.kill()
    assert ada.request("GET", "/rooms/orders/receipt")[2]["error"]["code"] == 12003
    node.process.kill()
    node.process.wait()
    data = ["--file", next(node.folder.rglob("*.tigerchat")), "--key", node.folder / "master.key"]
    for room in ("orders", "other"):
        subprocess.run([BINARY, "export", *data, "--room", room, "--out", tmp_path / room], check=True)
    (tmp_path / "edited").write_text((tmp_path / "orders").read_text().replace("order 0", "order 9"))

    def verify(content, *flags):
        text = content if isinstance(content, str) else json.dumps(content, indent="\t")
        (tmp_path / "receipt.json").write_text("\ufeff" + text, newline="\r\n")
        done = subprocess.run(
            [BINARY, "verify", "receipt.json", *flags], cwd=tmp_path, capture_output=True, text=True, check=False
        )
        return done.returncode, done.stdout + done.stderr

    config, (first, second) = ("--config", "operator/tigerchat.toml"), receipt["signatures"]
    for content, flags, code, text in [
        (receipt, config, 0, "signed by 2 of 3 replicas"),
        ({"id": 1, "receipt": receipt}, (*config, "--export", "orders", "--json"), 0, '"whole":true'),
        (receipt, ("--replica-keys", f"{first['key']},{second['key']}"), 0, "signed by 2 of 2"),
        (receipt, (), 2, "prove nothing"),
        (receipt | {"seq": "2"}, config, 1, "found 0"),
        (receipt | {"chain": sent[0]["chain"]}, config, 1, "found 0"),
        (receipt | {"signatures": [first, first]}, config, 1, "found 1"),
        (
            receipt | {"signatures": [first]},
            ("--replica-keys", f"{first['key']},{first['key']},{second['key']}"),
            1,
            "found 1",
        ),
        (receipt | {"room": "\x1b[2J"}, config, 2, "`room` is missing, or has the wrong form"),
        (receipt | {"shard": "1", "tenant": "1", "seq": int(receipt["seq"])}, config, 0, "signed by 2 of 3"),
        (receipt | {"shard": 2**32 + 1}, config, 2, "`shard`"),
        (receipt | {"epoch": 1.5}, config, 2, "`epoch`"),
        ("", config, 2, "expected a receipt, found an empty file"),
        ('{"signatures": [],\n}', config, 2, "trailing comma at line 2"),
        ({"error": {"code": 13009}}, config, 2, 'an error reply: {"code":13009}'),
        ({"seq": "1"}, config, 2, "without the member `signatures`"),
        ("<html>", config, 2, "not JSON"),
        (receipt, (*config, "--export", "other"), 1, "another cluster, room or epoch"),
        (receipt, (*config, "--export", "edited"), 1, "the export: line"),
    ]:
        status, printed = verify(content, *flags)
        assert (status, text in printed) == (code, True), printed
