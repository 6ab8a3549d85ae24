"""The reference model judges a real cluster, through every API."""

import pytest

from model import judge


@pytest.mark.parametrize("seed", range(4))
def test_every_answer_and_push_fits_the_model(cluster, seed):
    assert judge(cluster, seed, calls=600) >= {"publish", "member_set", "history", "push.event", "error.forbidden"}
