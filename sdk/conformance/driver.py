"""The suite's side of the driver protocol, which docs/internals/testing/sdk-drivers.md defines."""

import contextlib
import itertools
import json
import subprocess
import threading

from cluster import DEADLINE, token


class Driver(contextlib.AbstractContextManager):
    def __init__(self, command, user):
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, encoding="utf-8")
        self.lines, self.outcomes, self.ids = [], {}, itertools.count(1)
        self.changed, self.writing = threading.Condition(), threading.Lock()
        self.has_exited = False
        # Answers each token request. If it returns None, the test answers later.
        self.tokens = lambda: token(user)
        self.reader = threading.Thread(target=self.read, daemon=True)
        self.reader.start()

    def __exit__(self, *error):
        self.kill()
        self.process.stdout.close()
        with contextlib.suppress(BrokenPipeError):
            self.process.stdin.close()

    def kill(self):
        self.process.kill()
        self.process.wait()
        self.reader.join()

    def close(self):
        """Ends the process in good order."""
        with self.writing:
            self.process.stdin.close()
        assert self.process.wait(DEADLINE) == 0

    def read(self):
        try:
            for text in self.process.stdout:
                self.receive(json.loads(text))
        finally:
            with self.changed:
                self.has_exited = True
                self.changed.notify_all()

    def receive(self, line):
        with self.changed:
            if line["type"] == "token_request" and (answer := self.tokens()):
                # From another thread, because the test may be blocked in a write until this one reads on.
                threading.Thread(target=self.answer, args=(answer,), daemon=True).start()
            self.lines.append(line)
            if line["type"] in ("result", "error"):
                self.outcomes[int(line["id"])] = line
            self.changed.notify_all()

    def answer(self, answer):
        with contextlib.suppress(BrokenPipeError, ValueError):
            self.send("token", token=answer)

    def send(self, do, **members):
        with self.writing:
            self.process.stdin.write(json.dumps({"do": do, **members}) + "\n")
            self.process.stdin.flush()

    def start(self, do, **members):
        self.send(do, id=(number := next(self.ids)), **members)
        return number

    def wait(self, what, condition):
        with self.changed:
            self.changed.wait_for(lambda: condition() or self.has_exited, DEADLINE)
            value = condition()
            assert value, f"the driver did not report {what}; its last output: {str(self.lines[-8:])[-2000:]}"
            return value

    def all(self, kind, **members):
        return [line for line in self.lines if line["type"] == kind and members.items() <= line.items()]

    def expect(self, kind, count=1, **members):
        """Waits for `count` such lines in all, and returns the last of them."""
        self.wait(f"{count} of {kind} {members}", lambda: len(self.all(kind, **members)) >= count)
        return self.all(kind, **members)[count - 1]

    def outcome(self, number):
        return self.wait(f"the outcome of command {number}", lambda: self.outcomes.get(number))

    def result(self, number):
        outcome = self.outcome(number)
        assert outcome["type"] == "result", outcome
        return outcome.get("result")

    def error(self, number):
        outcome = self.outcome(number)
        assert outcome["type"] == "error", outcome
        return int(outcome["code"]), outcome.get("name")

    def do(self, do, **members):
        return self.result(self.start(do, **members))

    def failed(self):
        return self.do("failed").get("failed") or []

    def change(self, method, room, seq, **members):
        """Waits until an edit, a reaction or an erasure is in the outbox, and returns the command's id."""
        number = self.start("change", method=method, room=room, seq=str(seq), **members)
        self.wait("the queued change", lambda: any(int(line["id"]) == number for line in self.all("queued")))
        return number

    def call(self, method, **params):
        return self.result(self.start("call", method=method, params=params))

    def take_offline(self, proxy):
        """Waits until the client has noticed, so that it attempts nothing more."""
        proxy.disconnect()
        self.wait("the lost connection", lambda: all(it["state"] != "connected" for it in self.all("state")[-1:]))

    def publish(self, room, bodies):
        """Returns the bodies by command id."""
        return {self.start("publish", room=room, body=body): body for body in bodies}

    def subscribe(self, room, **start):
        """Waits until the subscription is live. By default it starts before the room's first entry."""
        before = len(self.all("live", room=room))
        self.send("subscribe", room=room, **(start or {"since": {"seq": "0"}}))
        self.expect("live", before + 1, room=room)

    def wait_for_entry(self, room, seq):
        def has_arrived():
            events = (line for line in reversed(self.lines) if line["type"] == "event" and line["room"] == room)
            return int(next(events, {"seq": 0})["seq"]) >= int(seq)

        self.wait(f"entry {seq}", has_arrived)
