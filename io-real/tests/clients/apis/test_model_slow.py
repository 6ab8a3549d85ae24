"""The reference model with longer runs and new seeds. A seed fixes the choices of the workload, but not the timing."""

import random

import pytest

from model import judge


@pytest.mark.parametrize("seed", random.sample(range(10**9), 24))
def test_every_answer_and_push_fits_the_model(cluster, seed):
    judged = judge(cluster, seed, calls=3000, shards=0 if seed % 3 else 3)
    assert judged >= {"publish", "erase", "room_delete", "push.event", "push.room_changed", "block"}
