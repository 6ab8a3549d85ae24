package tigerchat

import (
	"encoding/json"
	"slices"
)

// SetBackground says whether the application is out of the user's sight. While it is, its timelines do not suppress
// the user's notifications. It has no effect without [FeatureAttention], or on the result of [Client.Subscribe].
func (c *Client) SetBackground(isBackground bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.isBackground = isBackground
	if c.conn != nil {
		for room := range c.subscriptions {
			c.conn.reconcile(room)
		}
	}
}

// SetBackground changes [TimelineOptions.Background].
func (t *Timeline) SetBackground(isBackground bool) {
	t.client.mu.Lock()
	defer t.client.mu.Unlock()
	t.isBackground = isBackground
	if s := t.subscription; s != nil {
		s.options.Background = isBackground
		s.reconcile()
	}
}

// isBackground reports whether the edge should be told that the user does not see the room.
func (c *conn) isBackground(room string) bool {
	isSeen := func(s *Subscription) bool {
		return !s.options.Background && (s.viewOn == nil || !c.client.isBackground)
	}
	return !slices.ContainsFunc(c.client.subscriptions[room], isSeen) && c.has(FeatureAttention)
}

func (c *conn) updateAttention(st *stream) {
	isBackground := c.isBackground(st.room)
	if isBackground == st.isBackground && !st.needsAttention {
		return
	}
	st.isBackground = isBackground
	st.needsAttention = false

	wire := c.rooms[st.room]
	encoded, _ := json.Marshal(object{"room": st.room, "background": isBackground})
	c.send("attention", encoded, func(answer reply) {
		// A permanent error means that the subscription has ended, which a resync reports.
		if answer.err != nil && answer.err.Temporary {
			c.after(wire.pauses.after(answer.err), func() {
				st.needsAttention = true
				c.reconcile(st.room)
			})
		}
	})
}
