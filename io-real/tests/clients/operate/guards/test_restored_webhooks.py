"""A restored cluster posts to the original's receivers only once its operator has chosen that."""

from accidents import Fragile
from configured import config, edit, refused
from operated import Site, tigerchat
from receiver import Receiver
from servers import wait_until


def test_a_restored_cluster_sends_webhooks_only_by_choice(tmp_path):
    with Receiver() as receiver:
        with Fragile(tmp_path / "old", names="a") as old:
            receiver.register(old["a"])
            old.start()
            wait_until("the webhook has a sender", lambda: old["a"].metric("webhook_is_sender"))
            old.publish("before", "one")
            receiver.wait_for("before", 1)
            old.ctl("backup", "--to", tmp_path / "backup")

        flags = ["--restore", tmp_path / "backup", "--old-operator", old.folder / "operator"]
        with Site(tmp_path / "copy", "a", size=None, flags=flags) as copy:
            tigerchat("check-config", "--config", config(copy, "a"))
            receiver.register(copy["a"])
            for command in ("check-config", "serve"):
                assert "set edge.webhooks" in refused(command, "--config", config(copy, "a"))

            edit(copy, "a", lambda text: text.replace('webhooks = "undecided"', 'webhooks = "hold"'))
            chat = copy.start().chat("a").join("after")
            with chat.socket:
                assert "publish" in chat.call("publish", room="after", body="two")
            wait_until("status reports the hold", lambda: "node a holds its webhooks" in str(copy.status()))
            assert "webhook_is_sender" not in copy["a"].admin("/metrics")
            assert not receiver.first_deliveries("after")

            copy.edit_all(lambda text: text.replace('webhooks = "hold"', 'webhooks = "send"'))
            assert receiver.wait_for("after", 1)[0]["event"]["body"] == "two"
