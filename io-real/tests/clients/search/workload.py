"""Random operations, and the results that a plain scan of history gives afterwards."""

import random
import re
import unicodedata

from servers import wait_until

USERS, ROOMS = ["ada", "bob", "cy", "zoë"], ["lobby", "team.a", "team.b", "yard"]
WORDS = ["red", "Réd", "redo", "fox", "FOX", "hen", "東京", "京都", "𝐡en"]
# Each query, with patterns that must all match the plain form of a text.
QUERIES = {
    "red": [r"\bred\b"],
    "hen FOX": [r"\bhen\b", r"\bfox\b"],
    '"red fox"': [r"\bred fox\b"],
    "re* 京": [r"\bre", "京"],
    "京都": ["京都"],
}
ERRORS = {10006, 11016, 13001, 13008, 13009, 13010, 13011, 13012, 13014, 13015, 14001, 14003, 15003}


class Workload:
    def __init__(self, site, seed):
        self.site, self.random, self.entries = site, random.Random(seed), []
        for room in ROOMS:
            self.create(room)

    def attempt(self, method, user=None, /, **parameters):
        reply = self.site.ask(method, user, **parameters)
        assert method in reply or reply["error"]["code"] in ERRORS, reply
        return reply.get(method)

    def create(self, room):
        kind, members = self.random.choice(["open", "private"]), self.random.sample(USERS, 3)
        self.attempt("room_create", room=room, kind=kind, members=members)

    def write(self, method, user, room, **members):
        body = {"text": " ".join(self.random.choices(WORDS, k=self.random.randint(1, 5)))}
        if written := self.attempt(method, user, room=room, body=body, **members):
            self.entries.append((user, room, written["seq"], method))

    def step(self):
        choose, site = self.random.choice, self.site
        user, room = choose(USERS), choose(ROOMS)
        author, place, seq, method = choose(self.entries[-15:] or [(user, room, 1, "publish")])
        weights = {"publish": 50, "edit": 18, "erase": 12, "member": 8, "leave": 3, "hide": 2}
        weights |= {"recreate": 0.7, "delete user": 0.7, "retain": 1, "kill": 2}
        match self.random.choices(list(weights), list(weights.values()))[0]:
            case "publish":
                self.write("publish", user, room)
            case "edit" if method == "publish":
                self.write("edit", author, place, seq=seq)
            case "erase":
                self.attempt("erase", room=place, seq=seq)
            case "member":
                self.attempt("member_set", room=room, user=user, role=choose(["member", "reader", "banned"]))
            case "leave":
                self.attempt("member_remove", room=room, user=user)
            case "hide":
                self.attempt("inbox_set", user, room=room, hidden=True)
            case "recreate":
                self.attempt("room_delete", room=room)
                self.create(room)
            case "delete user":
                site.ok("user_delete", user=user, erase=True)
                wait_until("the user is deleted", lambda: site.ok("user_deletion", user=user)["state"] == "done")
            case "retain":
                site.ctl("retention", "set", "--yes", "--room", room, "--messages", choose([10, 30]))
            case "kill":
                site.service.kill()
                site.service.spawn()

    def history(self, user, room):
        """The messages that the user can read now."""
        messages, position = [], {}
        while page := self.attempt("history", user, room=room, current=True, consistency="linearizable", **position):
            messages += [it | {"room": room} for it in page["messages"] if "body" in it]
            if not page["older"]:
                break
            position = {"before": page["from"]}
        return messages

    def compare(self):
        """Returns the number of hits."""
        self.site.settle(*ROOMS)
        count, choose = 0, self.random.choice
        for user in [*USERS, None]:
            messages = [message for room in ROOMS for message in self.history(user, room)]
            token = self.site.token(user or "backend", server=not user)
            for query, patterns in QUERIES.items():
                order = choose(["relevance", "newest", "oldest"])
                filters = choose([{}, {}, {"rooms": self.random.sample(ROOMS, 2)}, {"users": USERS[2:]}])
                expected = sorted(
                    (int(it["time"]), it["room"], it["epoch"], int(it["seq"]), it["author"], it["body"])
                    for it in messages
                    if all(re.search(pattern, plain(it["body"]["text"])) for pattern in patterns)
                    and it["room"] in filters.get("rooms", ROOMS)
                    and it["author"] in filters.get("users", USERS)
                )
                hits = self.site.service.hits(token, query, choose([3, 7, 100]), order=order, **filters)
                found = [
                    (int(it["time"]), it["room"], it["epoch"], int(it["seq"]), it["user"], it["body"]) for it in hits
                ]
                found = {"relevance": sorted(found), "newest": found[::-1], "oldest": found}[order]
                assert found == expected, (user, query, order, filters)
                count += len(found)
        # Results hide what the index has kept by mistake.
        wait_until("the index has no more", lambda: self.site.service.metric("search_messages") == len(messages))
        return count


def plain(text):
    return "".join(it for it in unicodedata.normalize("NFKD", text) if not unicodedata.combining(it)).lower()
