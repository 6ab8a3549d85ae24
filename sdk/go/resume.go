package tigerchat

import (
	"encoding/json"
	"fmt"
	"time"
)

// wireRoom is what one connection's edge knows of a room. Everything in this file runs with the client's lock held.
//
// Invariant: a room has at most one subscribe or unsubscribe in flight, so each push belongs to a known subscription.
type wireRoom struct {
	// isSubscribed is the edge's view. receiver gets its pushes, and is nil once they are unwanted.
	isSubscribed bool
	receiver     *Subscription
	// isBusy is set while a command is in flight or waits for its retry.
	isBusy bool
	pauses backoff
	// rosterRound identifies the latest reload of the presence list, so that an earlier one stops.
	rosterRound int
	countsOnly  bool
}

// reconcile sends the next command that brings the edge's view of a room in line with the client's.
func (c *conn) reconcile(room string) {
	if c.ctx.Err() != nil {
		return
	}
	wanted := c.client.subscriptions[room]
	if wanted != nil && wanted.isFull {
		wanted = nil
	}
	wire := c.rooms[room]
	if wire == nil {
		wire = new(wireRoom)
		c.rooms[room] = wire
	}
	if wire.receiver != wanted {
		wire.receiver = nil
	}
	switch {
	case wire.isBusy, wire.receiver != nil:
	case wire.isSubscribed:
		c.command(room, "unsubscribe", object{"room": room}, func(reply) { wire.isSubscribed = false })
	case wanted != nil:
		c.command(room, "subscribe", wanted.request(c.session), func(answer reply) {
			wire.isSubscribed, wire.countsOnly = answer.err == nil, false
			if wanted.err == nil && wanted.onSubscribed(answer, c.session.Cluster) {
				wire.receiver = wanted
			}
		})
	default:
		delete(c.rooms, room)
	}
}

// command sends a subscribe or unsubscribe. Only its final answer goes to done; a temporary error starts over.
func (c *conn) command(room, method string, members object, done func(reply)) {
	wire := c.rooms[room]
	wire.isBusy = true
	// The members are strings and numbers, which always encode.
	encoded, _ := json.Marshal(members)
	c.send(method, encoded, func(answer reply) {
		if answer.err != nil && answer.err.Temporary {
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
	s, hasGap := wire.receiver, false
	if push.Resync != nil {
		wire.isSubscribed, wire.receiver = false, nil
	}
	switch {
	case s == nil:
	case push.Event != nil:
		hasGap = !s.onEvent(push.Event)
	case push.Live != nil:
		if hasGap = !s.onLive(*push.Live); !hasGap {
			wire.pauses = backoff{}
			c.reloadRoster(wire, s)
		}
	case push.Resync != nil:
		refusal := push.Resync.Code.asError()
		refusal.Seq = push.Resync.First
		if refusal.Temporary {
			c.reconcileAfter(push.Room, wire.pauses.next())
		} else {
			s.onRefused(refusal)
		}
	case push.Signal != nil:
		// Signals must not fill the buffer, or they would interrupt the subscription.
		if len(s.queue) < s.options.Buffer/2 {
			s.enqueue(*push.Signal)
		}
	default:
		c.onPresence(wire, s, push)
	}
	if hasGap {
		wire.receiver = nil
		c.reconcileAfter(push.Room, wire.pauses.next())
	}
	c.reconcile(push.Room)
}

func (s *Subscription) startOver() {
	// The position stays the old one until the new one is known, so that a restart reports this again.
	s.enqueue(Discontinuity{Reason: Restored})
	s.cursor = nil
}

// request returns the parameters of subscribe for this session's edge.
func (s *Subscription) request(session Session) object {
	isUnconfirmed := s.cursor != nil && s.cursor.Cluster != session.Cluster
	if isUnconfirmed && s.cursor.Cluster != "" && session.Recoveries == 0 {
		s.startOver()
	}
	members := object{"room": s.room}
	if isUnconfirmed && session.Recoveries > 0 {
		// With its cluster and chain value, the edge checks it against the recoveries.
		members["since"] = *s.cursor
	} else if s.cursor != nil {
		members["since"] = Position{Epoch: s.cursor.Epoch, Seq: s.cursor.Seq}
	} else if s.options.Last > 0 {
		members["last"] = s.options.Last
	}
	if s.options.Thread != 0 {
		members["thread"] = s.options.Thread
	}
	if s.options.Presence != PresenceUsers {
		// Also if presence is not wanted, because counts are less traffic.
		members["presence"] = "counts"
	}
	return members
}

// onSubscribed reports whether the edge has accepted the subscription.
func (s *Subscription) onSubscribed(answer reply, cluster string) bool {
	if answer.err != nil {
		s.onRefused(answer.err)
		return false
	}
	var result struct {
		Epoch uint64 `json:"epoch,string"`
		Next  uint64 `json:"next,string"`
	}
	if err := json.Unmarshal(answer.result, &result); err != nil || result.Next == 0 {
		s.end(fmt.Errorf("tigerchat: the reply to subscribe is not valid: %.200q", answer.result))
		return false
	}
	if s.cursor == nil {
		s.cursor = &Position{Seq: result.Next - 1}
	}
	s.cursor.Cluster, s.cursor.Epoch = cluster, result.Epoch
	s.client.epochs.learn(s.room, result.Epoch)
	if len(s.queue) == 0 {
		s.delivered = *s.cursor
	}
	s.isOpen = true
	s.changed.notify()
	return true
}

// onRefused handles a permanent error of subscribe, or a resync.
func (s *Subscription) onRefused(refusal *Error) {
	// A position that this cluster once confirmed can be unknown or beyond the head only if the room was deleted.
	isConfirmed := s.cursor != nil && s.cursor.Cluster != "" && s.cursor.Epoch != 0
	switch code := refusal.Code; {
	case code == ErrPositionGone && s.cursor != nil && refusal.Seq > s.cursor.Seq+1:
		s.cursor.Seq, s.cursor.Chain = refusal.Seq-1, ""
		s.enqueue(Discontinuity{Reason: Retention, First: refusal.Seq})
	case code == ErrPositionRetracted && s.cursor != nil && refusal.Seq > 0 && refusal.Seq <= s.cursor.Seq:
		s.cursor.Seq, s.cursor.Chain = refusal.Seq-1, ""
		s.enqueue(Discontinuity{Reason: Retracted, First: refusal.Seq})
	case (code == ErrPositionDiverged || code == ErrClusterReplaced) && s.cursor != nil:
		s.startOver()
	case code == ErrRoomDeleted, code == ErrEpochMismatch,
		isConfirmed && (code == ErrRoomUnknown || code == ErrPositionAhead):
		if s.cursor != nil {
			s.client.epochs.forget(s.room, s.cursor.Epoch)
		}
		s.enqueue(Discontinuity{Reason: Deleted})
		s.end(ErrRoomDeleted.asError())
	default:
		s.client.epochs.onReply("subscribe", target{room: s.room}, reply{err: refusal})
		s.end(refusal)
	}
}

// onEvent returns false for a gap, after which the subscription must be made again.
func (s *Subscription) onEvent(event *Event) bool {
	switch {
	case event.Epoch != s.cursor.Epoch:
		return false
	case event.Seq <= s.cursor.Seq:
		return true
	case event.Seq != s.cursor.Seq+1 && s.options.Thread == 0:
		return false
	}
	if s.options.Verify && (s.cursor.Chain != "" || event.Seq == 1) {
		if err := event.Verify(s.client.config.TenantID, s.room, s.cursor.Chain); err != nil {
			s.end(err)
			return true
		}
	}
	s.cursor.Seq, s.cursor.Chain = event.Seq, event.Chain
	s.enqueue(event)
	return true
}

// onLive returns false for a gap.
func (s *Subscription) onLive(live Live) bool {
	if live.Seq > s.cursor.Seq {
		if s.options.Thread == 0 {
			return false
		}
		s.cursor.Seq, s.cursor.Chain = live.Seq, ""
	}
	s.enqueue(live)
	return true
}
