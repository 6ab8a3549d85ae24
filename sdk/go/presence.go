package tigerchat

import (
	"encoding/json"
	"slices"
)

// PresenceMode says what a subscription reports about the users in its room.
type PresenceMode int

const (
	// PresenceOff reports nothing.
	PresenceOff PresenceMode = iota
	// PresenceUsers reports a [Presence] for each user who is there, and then for each who comes or goes.
	PresenceUsers
	// PresenceCounts is like PresenceUsers, but reports only a [PresenceCount] while the room is large.
	PresenceCounts
)

// Presence says that a user has come or gone. Applying these to an empty set gives the room's users, also across
// reconnects. They are not ordered with the room's events.
type Presence struct {
	User    string `json:"user"`
	Present bool   `json:"present"`
}

// PresenceCount is the number of users in a large room. While CountsOnly is set, every user is reported as gone.
type PresenceCount struct {
	Users      int  `json:"users"`
	CountsOnly bool `json:"counts_only"`
}

// roster holds a room's users, and what the application does not know yet. Changes cancel out, so it never holds more
// than the users who are present and those whom the application believes to be.
type roster struct {
	present    map[string]bool
	unreported map[string]bool
	count      *PresenceCount
	countsOnly bool
}

func (r *roster) set(user string, present bool) {
	if r.present[user] == present {
		return
	}
	if r.present == nil {
		r.present, r.unreported = map[string]bool{}, map[string]bool{}
	}
	if present {
		r.present[user] = true
	} else {
		delete(r.present, user)
	}
	if _, cancels := r.unreported[user]; cancels {
		delete(r.unreported, user)
	} else {
		r.unreported[user] = present
	}
}

// replace applies a page, which covers the names after `after`, up to its last one if there are more.
func (r *roster) replace(after string, page PresencePage) {
	for user := range r.present {
		at, isListed := slices.BinarySearch(page.Users, user)
		if user > after && !isListed && (!page.More || at < len(page.Users)) {
			r.set(user, false)
		}
	}
	for _, user := range page.Users {
		r.set(user, true)
	}
}

func (r *roster) next() Update {
	if count := r.count; count != nil {
		r.count = nil
		return *count
	}
	if user, present, found := takeAny(r.unreported); found {
		return Presence{user, present}
	}
	return nil
}

func (c *conn) onPresence(wire *wireRoom, s *Subscription, push *push) {
	switch {
	case s.options.Presence == PresenceOff:
		return
	case push.Presence != nil:
		s.roster.set(push.Presence.User, push.Presence.Present)
	case push.PresenceCount != nil:
		wire.countsOnly = push.PresenceCount.CountsOnly
		s.roster.count, s.roster.countsOnly = push.PresenceCount, wire.countsOnly
		if wire.countsOnly {
			wire.rosterRound++
			s.roster.replace("", PresencePage{})
		} else {
			c.reloadRoster(wire, s)
		}
	}
	s.changed.notify()
}

// reloadRoster reads the list again, because changes during an interruption are not pushed.
func (c *conn) reloadRoster(wire *wireRoom, s *Subscription) {
	if s.options.Presence == PresenceOff || wire.countsOnly {
		return
	}
	wire.rosterRound++
	round, pauses := wire.rosterRound, backoff{}
	isCurrent := func() bool { return wire.receiver == s && wire.rosterRound == round && c.ctx.Err() == nil }
	var load func(after string)
	load = func(after string) {
		if !isCurrent() {
			return
		}
		encoded, _ := json.Marshal(struct {
			Room  string `json:"room"`
			After string `json:"after,omitzero"`
		}{s.room, after})
		c.send("presence", encoded, func(answer reply) {
			// A permanent error means that access has ended, which a resync reports.
			var page PresencePage
			if answer.err != nil && answer.err.Temporary {
				c.after(pauses.after(answer.err), func() { load(after) })
			} else if isCurrent() && json.Unmarshal(answer.result, &page) == nil {
				s.roster.replace(after, page)
				s.changed.notify()
				if page.More && len(page.Users) > 0 {
					load(page.Users[len(page.Users)-1])
				} else if s.roster.countsOnly {
					// The room shrank during an interruption, so no push says so.
					s.roster.count, s.roster.countsOnly = &PresenceCount{Users: len(s.roster.present)}, false
				}
			}
		})
	}
	load("")
}
