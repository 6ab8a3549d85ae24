"""A Synapse module that stops its server at the first invitation of the user `sleeper`."""

import os
import signal
from pathlib import Path

from synapse.module_api import NOT_SPAM


class Freezer:
    def __init__(self, config, api):
        api.register_spam_checker_callbacks(user_may_invite=self.user_may_invite)

    async def user_may_invite(self, inviter, invitee, room):
        if invitee.startswith("@sleeper:") and not Path("frozen").exists():
            Path("frozen").touch()
            os.kill(os.getpid(), signal.SIGSTOP)
        return NOT_SPAM
