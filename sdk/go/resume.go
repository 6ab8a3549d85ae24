package tigerchat

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"iter"
	"slices"
	"time"
)

// wireRoom is what one connection's edge knows of a room. Everything in this file runs with the client's lock held.
//
// Invariant: a room has at most one subscribe or unsubscribe in flight, so each push belongs to a known stream.
type wireRoom struct {
	// isSubscribed is the edge's view. stream gets its pushes, and is nil once they are unwanted.
	isSubscribed bool
	stream       *stream
	// isBusy is set while a command is in flight or waits for its retry.
	isBusy bool
	pauses backoff
}

// stream is a room's one subscription on the edge, which any number of the client's subscriptions read.
//
// Invariant: it is never ahead of a reader. For a subscription that cannot join, the client subscribes again: at that
// position, so that the edge checks it, and then if necessary at the lowest of all.
type stream struct {
	room string
	// seq is the last entry received, and head the room's head at the start.
	epoch, seq, head uint64
	// thread, hasPresence, hasUsers and hasMarkers are what the edge was asked for.
	thread                            uint64
	hasPresence, hasUsers, hasMarkers bool
	isLive                            bool
	count                             PresenceCount
	// With hasSummaries, the summaries to come cover every entry after summarized.
	hasSummaries bool
	summarized   uint64
	// isBackground is what the edge was last told. needsAttention means that it must be told again.
	isBackground, needsAttention bool
	// These identify the latest reload of each list, so that an earlier one stops.
	rosterRound, markersRound int
}

func (st *stream) hasGaps() bool { return st.thread != 0 || st.hasSummaries }

func (c *conn) readers(st *stream) iter.Seq[*Subscription] {
	return func(yield func(*Subscription) bool) {
		for _, s := range c.client.subscriptions[st.room] {
			if s.stream == st && !yield(s) {
				return
			}
		}
	}
}

// reconcile sends the next command that brings the edge's view of a room in line with the client's.
func (c *conn) reconcile(room string) {
	if c.ctx.Err() != nil {
		return
	}
	for _, s := range c.client.subscriptions[room] {
		if s.viewOn != nil && s.viewOn != c {
			s.end(errInterrupted)
		}
		if s.options.Markers && !c.has(FeaturePeople) {
			s.end(featureUnsupported(FeaturePeople, "subscribe"))
		}
	}
	wire := c.rooms[room]
	if wire == nil {
		wire = new(wireRoom)
		c.rooms[room] = wire
	}
	if wire.stream != nil && !c.share(wire.stream) {
		wire.stream = nil
	}
	switch {
	case wire.isBusy:
	case wire.stream != nil:
		c.updateAttention(wire.stream)
	case wire.isSubscribed:
		c.command(room, "unsubscribe", object{"room": room}, func(reply) { wire.isSubscribed = false })
	default:
		active := slices.DeleteFunc(slices.Clone(c.client.subscriptions[room]), func(s *Subscription) bool { return s.isFull })
		if len(active) > 0 {
			c.subscribe(wire, active)
		} else {
			delete(c.rooms, room)
		}
	}
}

// share updates the stream's readers, and reports whether the stream should continue.
func (c *conn) share(st *stream) bool {
	servesAll, isNeeded := true, false
	for _, s := range c.client.subscriptions[st.room] {
		if !s.isFull && s.stream != st && !c.join(st, s) {
			servesAll = false
		}
		if s.isFull {
			s.stream = nil
		}
		// Readers that are ahead must not wait for the rest of a replay whose subscription has left.
		isNeeded = isNeeded || s.stream == st && s.cursor.Seq == st.seq
	}
	return servesAll && isNeeded
}

// join makes s a reader, unless it would miss something or the edge must check its position.
func (c *conn) join(st *stream, s *Subscription) bool {
	head, wanted := max(st.head, st.seq), s.options
	switch {
	case st.thread != 0 && st.thread != wanted.Thread, wanted.Presence == PresenceUsers && !st.hasUsers,
		wanted.Presence != PresenceOff && !st.hasPresence, st.hasSummaries && !wanted.ReactionCounts,
		wanted.Markers && !st.hasMarkers, s.cursor == nil && wanted.Last > 0:
		return false
	case s.cursor == nil:
	case s.cursor.Epoch != st.epoch || s.cursor.Cluster != c.session.Cluster:
		s.checkedOn = nil
		return false
	case s.cursor.Seq < st.seq, s.cursor.Seq > head && s.checkedOn != c:
		return false
	}
	s.stream = st
	s.attach(c, st.epoch, head)
	s.checkTotals()
	if wanted.Presence != PresenceOff && st.count.CountsOnly {
		s.roster.setCount(st.count)
	}
	if st.isLive {
		if s.liveOn != st {
			s.onLive(Live{st.seq})
		}
		c.reloadLists(st, wanted.Presence != PresenceOff, wanted.Markers)
	}
	return true
}

// planStream returns the smallest stream that serves all active subscriptions.
func (c *conn) planStream(lead *Subscription, active []*Subscription) *stream {
	st := &stream{room: lead.room, thread: lead.options.Thread, hasPresence: c.needsPresence, hasSummaries: true}
	for _, s := range active {
		if s.options.Thread != st.thread {
			st.thread = 0
		}
		st.hasPresence = st.hasPresence || s.options.Presence != PresenceOff
		st.hasUsers = st.hasUsers || s.options.Presence == PresenceUsers
		st.hasMarkers = st.hasMarkers || s.options.Markers
		st.hasSummaries = st.hasSummaries && s.options.ReactionCounts
	}
	st.isBackground = c.isBackground(st.room)
	return st
}

// request returns the parameters of subscribe for this stream, at the position of lead.
func (st *stream) request(lead *Subscription, session Session) object {
	members := lead.request(session)
	if st.thread != 0 {
		members["thread"] = st.thread
	}
	if !st.hasPresence {
		members["presence"] = "none"
	} else if !st.hasUsers {
		members["presence"] = "counts"
	}
	if st.isBackground {
		members["background"] = true
	}
	if st.hasMarkers {
		members["markers"] = true
	}

	if st.hasSummaries {
		members["reactions"] = "counts"
		if lead.cursor != nil && lead.cursor.Uncounted > 0 && lead.skipTo == 0 {
			members["counted"] = lead.cursor.counted()
		}
	}
	return members
}

func refusesPresence(refusal *Error) bool {
	return refusal != nil && refusal.Code == ErrMalformed && cmp.Or(refusal.Member, "presence") == "presence"
}

// subscribe starts a stream at the lowest position that the edge has yet to check, or else at the lowest of all.
func (c *conn) subscribe(wire *wireRoom, active []*Subscription) {
	seq := func(s *Subscription) uint64 { return cmp.Or(s.cursor, &Position{}).Seq }
	slices.SortStableFunc(active, func(a, b *Subscription) int { return cmp.Compare(seq(a), seq(b)) })
	lead := active[max(slices.IndexFunc(active, func(s *Subscription) bool { return s.checkedOn != c }), 0)]
	st := c.planStream(lead, active)
	members := st.request(lead, c.session)
	c.command(st.room, "subscribe", members, func(answer reply) {
		var result struct {
			Epoch uint64 `json:"epoch,string"`
			First uint64 `json:"first,string"`
			Head  uint64 `json:"head,string"`
			Next  uint64 `json:"next,string"`
			// An earlier server omits it, and sends every entry.
			Counted string `json:"counted"`
		}
		wire.isSubscribed = answer.err == nil
		switch {
		case lead.err != nil:
		case !st.hasPresence && refusesPresence(answer.err):
			c.needsPresence = true
		case answer.err != nil:
			lead.onRefused(answer.err)
		case json.Unmarshal(answer.result, &result) != nil || result.Next == 0:
			lead.end(fmt.Errorf("tigerchat: the reply to subscribe is not valid: %.200q", answer.result))
		default:
			c.client.epochs.learn(st.room, result.Epoch, result.Head)
			lead.attach(c, result.Epoch, result.Next-1)
			st.epoch, st.seq, st.head = result.Epoch, max(lead.cursor.Seq, lead.skipTo), result.Head
			lead.confirmSkip(result.First)
			st.hasSummaries = result.Counted != ""
			st.summarized = lead.cursor.counted()
			wire.stream = st
		}
	})
}

// command sends a subscribe or unsubscribe. Only its final answer goes to done; a temporary error starts over.
func (c *conn) command(room, method string, members object, done func(reply)) {
	wire := c.rooms[room]
	wire.isBusy = true
	// The members are strings and numbers, which always encode.
	encoded, _ := json.Marshal(members)
	c.send(method, encoded, func(answer reply) {
		if answer.err != nil && answer.err.Temporary {
			c.checkFeatures(members["markers"] != nil, answer.err)
			c.reconcileAfter(room, wire.pauses.after(answer.err))
			return
		}
		wire.isBusy = false
		done(answer)
		c.reconcile(room)
	})
}

func (c *conn) reconcileAfter(room string, pause time.Duration) {
	wire := c.rooms[room]
	wire.isBusy = true
	c.after(pause, func() {
		wire.isBusy = false
		c.reconcile(room)
	})
}

// after runs work with the client's lock held, unless the connection has ended by then.
func (c *conn) after(pause time.Duration, work func()) {
	time.AfterFunc(pause, func() {
		c.client.mu.Lock()
		defer c.client.mu.Unlock()
		if c.ctx.Err() == nil {
			work()
		}
	})
}

func (c *conn) onRoomPush(push *push) {
	wire := c.rooms[push.Room]
	if wire == nil {
		return
	}
	st, mustPause := wire.stream, false
	if push.Resync != nil {
		wire.isSubscribed, wire.stream = false, nil
	}
	switch {
	case st == nil:
	case push.Event != nil:
		mustPause = !c.onEvent(st, push.Event)
	case push.Live != nil:
		if mustPause = !c.onLive(st, push.Live.Live); !mustPause {
			wire.pauses = backoff{}
		}
	case push.Resync != nil:
		refusal := push.Resync.Code.asError()
		refusal.Seq, mustPause = push.Resync.First, true
		for s := range c.readers(st) {
			// Retention does not affect a reader that is ahead of it.
			if !refusal.Temporary && (refusal.Code != ErrPositionGone || refusal.Seq > s.cursor.Seq+1) {
				s.onRefused(refusal)
				mustPause = false
			}
		}
	case push.Summary != nil:
		c.onSummary(st, push.Summary.Summary)
	case push.Signal != nil:
		for s := range c.readers(st) {
			// Signals must not fill the buffer, or they would interrupt the subscription.
			if len(s.queue) < s.options.Buffer/2 {
				s.enqueue(Signal{push.Signal.User, bytes.Clone(push.Signal.Body)})
			}
		}
	case push.Marker != nil:
		c.onMarker(st, *push.Marker)
	default:
		c.onPresence(st, push)
	}
	if mustPause {
		wire.stream = nil
		c.reconcileAfter(push.Room, wire.pauses.next())
	}
	c.reconcile(push.Room)
}

// onEvent returns false for a gap, after which the client must subscribe again.
func (c *conn) onEvent(st *stream, event *Event) bool {
	if event.Epoch != st.epoch || event.Seq > st.seq+1 && !st.hasGaps() {
		return false
	}
	st.seq = max(st.seq, event.Seq)
	for s := range c.readers(st) {
		s.onEvent(event)
	}
	return true
}

// onLive returns false for a gap.
func (c *conn) onLive(st *stream, live Live) bool {
	if live.Seq > st.seq && !st.hasGaps() {
		return false
	}
	st.seq, st.isLive = max(st.seq, live.Seq), true
	presence, markers := false, false
	for s := range c.readers(st) {
		s.onLive(live)
		presence, markers = presence || s.options.Presence != PresenceOff, markers || s.options.Markers
	}
	c.reloadLists(st, presence, markers)
	return true
}

// reloadLists reads the lists again, because changes during an interruption are not pushed.
func (c *conn) reloadLists(st *stream, presence, markers bool) {
	if presence && !st.count.CountsOnly {
		readList(c, st, "presence", &st.rosterRound, c.onPresencePage)
	}
	if markers {
		readList(c, st, "members", &st.markersRound, c.onMemberPage)
	}
}

// readList pages through a list of users, until the stream ends or latestRound changes. apply returns the name to
// continue after, or "".
func readList[Page any](c *conn, st *stream, method string, latestRound *int, apply func(*stream, string, Page) string) {
	*latestRound++
	wire, round, pauses := c.rooms[st.room], *latestRound, backoff{}
	isCurrent := func() bool { return wire.stream == st && *latestRound == round && c.ctx.Err() == nil }
	var load func(after string)
	load = func(after string) {
		if !isCurrent() {
			return
		}
		encoded, _ := json.Marshal(struct {
			Room  string `json:"room"`
			After string `json:"after,omitzero"`
		}{st.room, after})
		c.send(method, encoded, func(answer reply) {
			// A permanent error means that access has ended, which a resync reports.
			var page Page
			if answer.err != nil && answer.err.Temporary {
				c.after(pauses.after(answer.err), func() { load(after) })
			} else if isCurrent() && json.Unmarshal(answer.result, &page) == nil {
				if last := apply(st, after, page); last != "" {
					load(last)
				}
			}
		})
	}
	load("")
}
