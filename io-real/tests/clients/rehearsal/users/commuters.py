"""Users who go offline: their device sleeps, or they write without a connection and the application is killed."""

import signal
from random import Random

from rehearsal.users.chat import chat
from rehearsal.users.user import User

COMMUTERS = {"dee": "js", "eve": "go", "flo": "rust"}


def chat_for_a_while(user: User, random: Random) -> None:
    for _ in range(random.randint(5, 10)):
        user.activities.attempt(str(user), lambda: chat(user, random))
        user.activities.pause(random.uniform(1, 4))
    user.flush()


def commute(user: User, random: Random) -> None:
    for go_offline in random.sample([sleep, write_offline], 2):
        chat_for_a_while(user, random)
        if user.activities.stopping.is_set():
            return
        go_offline(user, random)


def sleep(user: User, random: Random) -> None:
    """The views stay open, and have to catch up. A long sleep outlasts the connection."""
    user.app.process.send_signal(signal.SIGSTOP)
    user.activities.pause(random.uniform(5, 80))
    user.app.process.send_signal(signal.SIGCONT)

    # Unlike a read, a message outlasts a connection that has died meanwhile.
    user.wait_for(user.publish(random.choice(user.rooms)))


def write_offline(user: User, random: Random) -> None:
    user.kill()
    try:
        user.launch(is_offline=True)
        for room in random.choices(user.rooms, k=random.randint(2, 6)):
            command = user.publish(room)
            user.activities.wait(f"a message in the store of {user}", command.queued.is_set)
    finally:
        user.kill()
        user.activities.pause(random.uniform(5, 40))
        user.launch()

    user.flush()
