package tigerchat

import (
	"context"
	"encoding/json"
	"iter"
	"maps"
	"slices"
)

// badgesMax limits the rooms that are tracked for an application that may never ask for their changes.
const badgesMax = 10_000

// badges is the source of [Client.InboxChanges]. The client's lock guards it.
type badges struct {
	unreported map[string]InboxChange
	changed    notifier
	// unread has the rooms with unread messages, each with the number of the login that reported that.
	unread map[string]int
	logins int
}

// InboxChanges yields the latest state of each room of the inbox that has changed, until the client is closed or ctx
// ends. Each change goes to one reader, and those of up to 10,000 rooms wait for it. A room that was read or left
// while the client was offline is reported after the reconnect. For a list of rooms, use [Client.InboxView].
func (c *Client) InboxChanges(ctx context.Context) iter.Seq[InboxChange] {
	return func(yield func(InboxChange) bool) {
		for ctx.Err() == nil && c.ctx.Err() == nil {
			c.mu.Lock()
			_, change, found := takeAny(c.badges.unreported)
			changed := c.badges.changed.wait()
			c.mu.Unlock()
			if found && !yield(change) || !found && c.wait(ctx, changed) != nil {
				return
			}
		}
	}
}

func (c *Client) onInboxChange(change InboxChange) {
	b := &c.badges
	putBounded(b.unreported, change.Room, change)
	if change.Unread > 0 {
		putBounded(b.unread, change.Room, b.logins)
	} else {
		delete(b.unread, change.Room)
	}
	b.changed.notify()
	c.epochs.onInboxChange(change)
	if change.Removed && !change.Hidden {
		c.recent.dropRoom(change.Room)
	}

	for follower := range c.roomViews {
		if follower.room == change.Room {
			follower.view.retryNow()
		}
	}
	for inbox := range c.inboxes {
		inbox.view.change(func() { inbox.list.apply(change) })
	}
	for timeline := range c.timelines {
		if timeline.room == change.Room {
			timeline.view.locked(func() {
				if change.Removed || change.Role != timeline.state.role {
					timeline.state.role = ""
				}
			})
			timeline.view.retryNow()
		}
	}
}

func putBounded[V any](items map[string]V, room string, value V) {
	if delete(items, room); len(items) >= badgesMax {
		takeAny(items)
	}
	items[room] = value
}

// refreshBadges reads the rooms that had unread messages before this login, because the edge pushes only those that
// still have some.
func (c *conn) refreshBadges() {
	c.refreshNextBadge(slices.Sorted(maps.Keys(c.client.badges.unread)), backoff{})
}

func (c *conn) refreshNextBadge(rooms []string, pauses backoff) {
	isStale := func(room string) bool {
		login, isUnread := c.client.badges.unread[room]
		return isUnread && login != c.client.badges.logins
	}
	at := slices.IndexFunc(rooms, isStale)
	if at < 0 {
		return
	}
	room, rest := rooms[at], rooms[at+1:]
	encoded, _ := json.Marshal(object{"room": room})
	c.send("room_info", encoded, func(answer reply) {
		change := InboxChange{Room: room}
		switch {
		case answer.err != nil && answer.err.Temporary:
			// The room goes last, so that an unavailable shard does not block the others.
			c.after(pauses.after(answer.err), func() { c.refreshNextBadge(append(rest, room), pauses) })
			return
		case !isStale(room):
		// A push has arrived in the meantime.
		case answer.err != nil && isOutOfReach(answer.err):
			c.client.onInboxChange(InboxChange{Room: room, Removed: true})
		case json.Unmarshal(answer.result, &change) == nil:
			if change.Role == RoleNone || change.Hidden {
				change = InboxChange{Room: room, Removed: true, Hidden: change.Hidden}
			}
			c.client.onInboxChange(change)
		}
		c.refreshNextBadge(rest, backoff{})
	})
}
