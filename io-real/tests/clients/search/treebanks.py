"""Universal Dependencies treebanks, as judges of the hits for a noun."""

import collections
import re
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

# Arabic lemmas have vowel marks and a number, which nobody types.
UNTYPED = re.compile(r"[\u064b-\u0652\u0670]|_\d*")


@dataclass
class Sentence:
    text: str
    nouns: list[str] = field(default_factory=list)
    # The lemma and the form of each word, of any part of speech.
    words: set[str] = field(default_factory=set)


def typed(text: str) -> str:
    return UNTYPED.sub("", text).replace("\u0671", "\u0627").replace("\u0130", "i").lower()


def read(path: Path) -> list[Sentence]:
    sentences = []
    for line in path.read_text().splitlines():
        if line.startswith("# text = "):
            sentences.append(Sentence(line.removeprefix("# text = ")))
        elif re.match(r"\d+\t", line):
            _, form, lemma, part, *_ = line.split("\t")
            # A Korean lemma is absent if it equals the form, and may list its suffixes.
            lemma = typed(form if lemma == "_" else lemma).split("+")[0]
            sentences[-1].words |= {lemma, typed(form)}
            if part == "NOUN" and lemma.isalpha():
                sentences[-1].nouns.append(lemma)
    return sentences


def judge(sentences: list[Sentence], ranks: slice, find: Callable[[str], set[str]]) -> dict[str, float]:
    """Percentages over the nouns with these ranks by frequency. `find` gives the texts of a query's hits.

    `recall` counts the sentences that have the noun and contain it letter for letter, and `recall_of_all_forms` also
    the others that have it. A hit is right if one of its words has the noun as its lemma or form.
    """
    frequent = collections.Counter(noun for it in sentences for noun in it.nouns).most_common()[ranks]
    parts, totals = collections.Counter(), collections.Counter()
    for noun, _ in frequent:
        found = find(noun)
        having = {it.text for it in sentences if noun in it.nouns}
        literal = {text for text in having if noun in typed(text)}
        right = {it.text for it in sentences if noun in it.words}

        parts.update(recall=len(found & literal), recall_of_all_forms=len(found & having), precision=len(found & right))
        totals.update(recall=len(literal), recall_of_all_forms=len(having), precision=len(found))
    return {name: round(100 * parts[name] / total, 1) for name, total in totals.items()}
