"""The reference model judges a real cluster, through every API."""

import pytest

from model import judge


@pytest.mark.parametrize(("seed", "shards"), list(enumerate([0, 3, 0, 3])))
def test_every_answer_and_push_fits_the_model(cluster, seaweed, seed, shards):
    judged = judge(cluster, seed, calls=600, shards=shards, bucket=seaweed.bucket() if seed < 2 else None)
    assert judged >= {"publish", "member_set", "history", "push.event", "error.forbidden", "publish.mentions"}
    assert "history.order" in judged
    assert "upload" in judged or seed >= 2
