"""The reference model judges a real cluster, through every API."""

import pytest

from model import judge


@pytest.mark.parametrize(("seed", "shards"), enumerate([0, 3, 0, 3]))
def test_every_answer_and_push_fits_the_model(cluster, seed, shards):
    judged = judge(cluster, seed, calls=600, shards=shards)
    assert judged >= {"publish", "member_set", "history", "push.event", "error.forbidden", "publish.mentions"}
    assert "history.order" in judged
