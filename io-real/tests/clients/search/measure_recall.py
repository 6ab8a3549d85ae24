"""Recall and precision for the frequent nouns of Universal Dependencies treebanks. Prints lines of JSON.

Usage, in the parent folder: PYTHONPATH=.:operate:apis python search/measure_recall.py FILE.conllu ...
"""

import itertools
import json
import sys
import tempfile
from pathlib import Path

import treebanks
from searches import Searched, post

BATCH = 100
# The rules for words were chosen with the first two groups in view, so the last is the fairer test.
RANKS = {"1-40": slice(40), "41-120": slice(40, 120), "121-200": slice(120, 200)}


def measure(site: Searched, path: Path) -> None:
    sentences = treebanks.read(path)
    room = path.stem
    token = site.token("backend", server=True)

    site.ok("room_open", room=room)
    messages = ({"room": room, "body": it.text} for it in sentences)
    while batch := list(itertools.islice(messages, BATCH)):
        assert post(site["a"].port, token, {"messages": batch}, path="/v1/messages")[1]["failed"] == 0
    site.settle(room)

    for name, ranks in RANKS.items():
        result = treebanks.judge(sentences, ranks, lambda it: set(site.service.texts(token, it, rooms=[room])))
        print(json.dumps({"treebank": room, "nouns": name} | result), flush=True)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch, Searched(Path(scratch)) as site:
        site.begin()
        for file in sys.argv[1:]:
            measure(site, Path(file))
