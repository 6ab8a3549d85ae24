"""The generator of io-real/tests/golden/0.1.3/texts, whose README has the command. It never overwrites a file."""

import re
from pathlib import Path

from make_golden import checkpoint, keep, new_cluster, stored_rows
from operated import tigerchat

# The rows of authors, of the users who have set a text, and of rooms' texts.
ROW_TAGS = {44, 45, 130}
# The last 20 bytes of an entry's header: shard 1, any config, release 4, version 1, no reset, and a weight.
WEIGHTED_HEADER = re.compile(rb"\x01\0\0\0.{4}\x04\0\0\0\x01\0{6}[^\0]", re.DOTALL)
CROWDS = 16


def test_texts(tmp_path: Path) -> None:
    assert "0.1.3" in tigerchat("version")
    out = tmp_path / "out"
    recorded = {"title": "€" * 80, "meta": {"text": "m" * 900}, "crowds": CROWDS}
    with new_cluster(out / "cluster") as site:
        call = site.start().backend()
        site.await_newest_release(1)
        call("room_create", "eve", room="titled", title=recorded["title"], meta=recorded["meta"])
        call("room_open", room="visited")
        call("publish", "eve", room="visited", body="by a visitor")
        checkpoint(call)

        # Their rows outgrow their commands, so the last entries of the log have weights.
        for number in range(CROWDS):
            call("room_create", room=f"crowd-{number}", members=[f"u{member}" for member in range(50)])
        site.stop("a")

    (file,) = site.files("a")
    assert WEIGHTED_HEADER.search(file.read_bytes())
    tigerchat("backup", "--file", file, "--out", tmp_path / "backup")
    assert {row[0] for row, value in stored_rows(tmp_path / "backup") if value} >= ROW_TAGS
    keep("texts", out, recorded, "0.1.3")
