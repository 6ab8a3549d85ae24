"""The shared webhook vectors agree with the reference implementation."""

import datetime
import json
from pathlib import Path

import pytest
import standardwebhooks.webhooks as reference

CASES = json.loads(Path(__file__).with_name("vectors.json").read_text())["webhooks"]


@pytest.mark.parametrize("case", CASES, ids=[case["name"] for case in CASES])
def test_webhook_vector(case, monkeypatch):
    class Clock(datetime.datetime):
        @classmethod
        def now(cls, tz=None):
            return cls.fromtimestamp(case["now"], tz)

    monkeypatch.setattr(reference, "datetime", Clock)
    try:
        reference.Webhook(case["secret"]).verify(case["body"], case["headers"])
        valid = True
    except reference.WebhookVerificationError:
        valid = False
    assert valid == case["valid"]
