package tigerchat

import "slices"

// PresenceMode says what a subscription reports about the users in its room.
type PresenceMode int

const (
	// PresenceOff reports nothing.
	PresenceOff PresenceMode = iota
	// PresenceUsers reports a [Presence] for each user who is there, and then for each who comes or goes.
	PresenceUsers
	// PresenceCounts is like PresenceUsers, but reports only a [PresenceCount] while the room is large, unless
	// another subscription of the client has asked for its users.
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

func (r *roster) setCount(count PresenceCount) {
	r.count, r.countsOnly = &count, count.CountsOnly
	if count.CountsOnly {
		r.replace("", PresencePage{})
	}
}

// changeRosters reports whether any reader follows presence.
func (c *conn) changeRosters(st *stream, change func(*roster)) (isWanted bool) {
	for s := range c.readers(st) {
		if s.options.Presence != PresenceOff {
			change(&s.roster)
			s.changed.notify()
			isWanted = true
		}
	}
	return isWanted
}

func (c *conn) onPresence(st *stream, push *push) {
	switch {
	case push.Presence != nil:
		c.changeRosters(st, func(r *roster) { r.set(push.Presence.User, push.Presence.Present) })
	case push.PresenceCount != nil:
		st.count = *push.PresenceCount
		st.rosterRound++
		isWanted := c.changeRosters(st, func(r *roster) { r.setCount(st.count) })
		c.reloadLists(st, isWanted, false)
	}
}

func (c *conn) onPresencePage(st *stream, after string, page PresencePage) (last string) {
	if page.More && len(page.Users) > 0 {
		last = page.Users[len(page.Users)-1]
	}
	c.changeRosters(st, func(r *roster) {
		r.replace(after, page)
		if last == "" && r.countsOnly {
			// The room shrank during an interruption, so no push says so.
			r.setCount(PresenceCount{Users: len(r.present)})
		}
	})
	return last
}
