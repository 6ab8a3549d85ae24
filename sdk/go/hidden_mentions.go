package tigerchat

// The room's marker ends each mention that it passes, so a list without replies stops it before one in an unread reply.

import "context"

// hiddenMentions is what a timeline knows of the mentions that it does not list.
type hiddenMentions struct {
	// No entry after lastPossible that the timeline has passed is such a mention.
	lastPossible uint64
	// wanted is the highest marker that needed a check, and reached the highest that has passed one.
	wanted, reached uint64
	// hasFailed means that the last check ended with an error.
	hasFailed bool
}

func (h *hiddenMentions) suspect(seq uint64) { h.lastPossible = max(h.lastPossible, seq) }

// takeForCheck reports whether a check is responsible for this marker, and starts one if none has had it.
func (t *Timeline) takeForCheck(marker Message) (isTaken bool) {
	hasAttention := t.hasAttention()
	t.view.locked(func() {
		h := &t.state.hidden
		needsCheck := h.reached == 0 || h.reached < h.lastPossible
		isTaken = t.options.NoReplies && (hasAttention || t.view.isCached) && (needsCheck || marker.Read <= h.reached)
		if isTaken && marker.sharesNumbers(t.markerAt(0)) && (marker.Read > h.wanted || h.hasFailed) {
			h.wanted = max(h.wanted, marker.Read)
			t.resumeMarker()
		}
	})
	return isTaken
}

// resumeMarker checks the marker that is held, if there is one. The caller holds the view's lock.
func (t *Timeline) resumeMarker() {
	h := &t.state.hidden
	marker := t.markerAt(h.wanted)
	if marker.Read <= h.reached {
		return
	}

	// The check outlives the timeline, because an application may mark a room as the user leaves it.
	h.hasFailed = false
	go func() {
		isReached, err := t.client.markSeen(t.client.ctx, marker)
		t.view.locked(func() {
			h.hasFailed = err != nil
			if isReached && marker.sharesNumbers(t.markerAt(0)) && marker.Read <= h.wanted {
				h.reached = max(h.reached, marker.Read)
			}
		})
	}()
}

// markSeen moves the marker towards goal one mention at a time, because the server names only the first.
func (c *Client) markSeen(ctx context.Context, goal Message) (isReached bool, err error) {
	for {
		// A push raises no floor, so a local read could be older than a mention or a thread's marker.
		info, err := invoke[RoomInfo](ctx, c.API, "room_info", object{"room": goal.Room, "consistency": Linearizable})
		if err != nil {
			return false, err
		}

		step := goal
		var isHeld bool
		if first := info.FirstMention; first != 0 && first <= goal.Read {
			step.Read = first
			if isHeld, err = c.isUnreadReply(ctx, goal.Room, first); err != nil {
				return false, err
			}
		}
		if isHeld {
			if step.Read--; step.Read > info.Read {
				_, err = c.mark(ctx, step, nil)
			}
			return false, err
		}

		if _, err := c.mark(ctx, step, nil); err != nil || step.Read == goal.Read {
			return err == nil, err
		}
	}
}

func (c *Client) isUnreadReply(ctx context.Context, room string, seq uint64) (bool, error) {
	page, err := c.History(ctx, room, HistoryQuery{From: seq, Limit: 1})
	if err == nil {
		if len(page.Messages) == 0 || page.Messages[0].Parent == 0 {
			return false, nil
		}
		page, err = c.History(ctx, room, HistoryQuery{Thread: page.Messages[0].Parent, AroundUnread: true, Limit: 1})
	}

	// Nobody can open a thread that has expired.
	if isAny(err, ErrParentUnknown, ErrPositionGone) {
		return false, nil
	}
	return page.Read < seq, err
}
