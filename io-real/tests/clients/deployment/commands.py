"""Every operator command, through a function that runs `tigerchat` in a container."""

import re
from collections.abc import Callable

# They need a healthy cluster with a directory, in which ada has published to `general`.
SUCCEEDING = """
    status; shards; members; capacity; rooms; connections; config show; config import; tenant list; reconcile
    drain NODE; undrain NODE; wait; rebalance --pause; transfer-leader; rebalance --resume
    tail general --no-follow; disconnect bob; revoke bob; retention show; erase --room general --seq 1; webhooks list
    shard add; shard remove 3; tenant create acme; tenant update acme; node add NODE; node rotate-key operator
    clock confirm; wait; backup --name there; backup --to here; audit fetch logs; audit verify; completions bash; man pages
"""
# Such a cluster refuses these, with this error.
REFUSED = {
    "recover": "17031",
    "region status": "16025",
    "attachments check": "18017",
    "replace NODE": "16027",
    "standby --replica 9": "16027",
    "promote --replica 9": "16027",
    "remove --replica 9": "16027",
    "replace-replica --lost 1 --replica 9": "16027",
}


def try_each_command(tigerchat: Callable[..., str], node: str) -> None:
    succeeding = re.split(r"\s*[;\n]\s*", SUCCEEDING.strip())
    listed = set(re.findall(r"^  ([a-z][a-z-]+)  ", tigerchat("ctl --help"), re.MULTILINE))
    assert listed - {"help"} == {command.split()[0] for command in [*succeeding, *REFUSED]}
    for command, error in REFUSED.items():
        assert error in tigerchat(f"ctl --yes {command.replace('NODE', node)}", code=1)
    for command in succeeding:
        tigerchat(f"ctl --yes {command.replace('NODE', node)}")
