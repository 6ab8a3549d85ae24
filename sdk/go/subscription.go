package tigerchat

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"iter"
	"slices"
)

// Update is what a subscription yields: an [*Event], [Live], [Discontinuity], [Signal], [Presence], [PresenceCount],
// [Marker], [ThreadRead] or [Summary].
type Update interface{ isUpdate() }

func (*Event) isUpdate()        {}
func (Live) isUpdate()          {}
func (Discontinuity) isUpdate() {}
func (Signal) isUpdate()        {}
func (Presence) isUpdate()      {}
func (PresenceCount) isUpdate() {}
func (Marker) isUpdate()        {}
func (ThreadRead) isUpdate()    {}
func (Summary) isUpdate()       {}

// Live says that the subscription has caught up, at first or after an interruption.
type Live struct {
	Seq uint64 `json:"seq,string"`
}

// Signal is a transient message from a subscriber. It is dropped if the application reads slowly.
type Signal struct {
	User string          `json:"user"`
	Body json.RawMessage `json:"body"`
}

// Reason is the cause of a [Discontinuity].
type Reason string

const (
	// Retention removed entries before they were delivered. The subscription continues at the oldest that is left.
	Retention Reason = "retention"
	// Deleted means that the room is gone, or was replaced by a new one of its name. The subscription ends with
	// [ErrRoomDeleted].
	Deleted Reason = "deleted"
	// Restored means that the cluster was restored from a backup, so delivered entries may be gone and their numbers
	// used again. Drop your copy of the room. The subscription starts over, as if it had no [SubscribeOptions.Since].
	Restored Reason = "restored"
	// Retracted means that a recovery of the room's shard has taken back the entries from [Discontinuity.First] on. Drop
	// them and their effects. The subscription continues there, with what the room has now.
	Retracted Reason = "retracted"
)

// Discontinuity says that the next event does not follow the previous one. Nothing else breaks the sequence.
type Discontinuity struct {
	Reason Reason
	// First is the oldest entry that is left after [Retention], or the first that is [Retracted].
	First uint64
}

// Position is a place in a room. Store [Subscription.Position] to resume there in another process. The zero value is
// the start of any room, and Position{Seq: n} is the place after entry n.
type Position struct {
	Cluster string `json:"cluster,omitzero"`
	Epoch   uint64 `json:"epoch,string,omitzero"`
	Seq     uint64 `json:"seq,string"`
	// Chain is the chain value at Seq, if it is known.
	Chain string `json:"chain,omitzero"`
	// Uncounted is the number of entries up to Seq whose [Summary] is still due.
	Uncounted uint64 `json:"uncounted,omitzero"`
}

// SubscribeOptions say where a subscription starts and what it reports. By default it starts at the room's head.
type SubscribeOptions struct {
	// Since starts after this position.
	Since *Position
	// Last starts with up to this many of the newest entries, at most 200.
	Last int
	// Thread follows only the replies to this message, with the edits, reactions and erasures of it and of any later
	// message. Sequence numbers then have gaps.
	Thread uint64
	// Verify checks each entry against the hash chain, and ends the subscription with [ErrChainBroken] in place of one
	// that does not match. An entry is taken on trust if its predecessor's chain value is unknown: after [Retention],
	// and at the start, unless that is the room's start or Since has a Chain.
	Verify bool
	// Presence reports who is in the room.
	Presence PresenceMode
	// Markers reports a [Marker] for each other member, and then whenever one moves. It needs [FeaturePeople].
	Markers bool
	// Buffer is how many updates may wait for the application. The default is 1,024. When it is full the subscription
	// pauses, and resumes without a gap once half of them are read.
	Buffer int
	// ReactionCounts lets a [Summary] replace other users' reactions and changes of other members. Those entries still
	// arrive with Verify, from an earlier server, and if another subscription to the room needs them.
	ReactionCounts bool
	// Background means that the user does not see the room, so the subscription does not suppress their notifications.
	// It has no effect without [FeatureAttention].
	Background bool
	// ThreadReads reports a [ThreadRead] whenever the user reads a thread of the room, on any device.
	ThreadReads bool
}

type queued struct {
	update Update
	after  Position
}

// Subscription delivers a room's entries in order, without gap or duplicate. It is safe for concurrent use, and each
// update goes to one reader.
type Subscription struct {
	client  *Client
	room    string
	options SubscribeOptions
	// viewOn is set for the subscription of a view, which does not resume on another connection.
	viewOn *conn

	// The client's lock guards the rest. cursor is after the last queued entry, and nil before it is known.
	cursor    *Position
	delivered Position
	queue     []queued
	roster    roster
	markers   markers
	changed   notifier
	// skipTo is the last expired entry of a room whose epoch is unknown. It does not move the cursor yet, because the
	// room may be replaced before the edge accepts that position.
	skipTo uint64
	// checkedOn is the connection on which the cursor is known to be valid.
	checkedOn *conn
	// stream is the one that it reads, and liveOn the last on which it has caught up.
	stream, liveOn *stream
	// isOpen is whether an edge has ever accepted it, and isFull whether it waits for the application.
	isOpen, isFull bool
	err            error
}

// Subscribe follows a room, and returns when the server has accepted that. ctx limits only this wait. options may be
// nil. Any number of subscriptions can share a room, each with its own options.
func (c *Client) Subscribe(ctx context.Context, room string, options *SubscribeOptions) (*Subscription, error) {
	return c.open(ctx, &Subscription{client: c, room: room, options: *cmp.Or(options, &SubscribeOptions{})})
}

// errInterrupted ends the subscription of a view at a reconnect, so that the view decides how to catch up.
var errInterrupted = errors.New("tigerchat: the connection was replaced")

func (c *Client) open(ctx context.Context, s *Subscription) (*Subscription, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := s.options.check(); err != nil {
		return nil, err
	}
	s.options.Buffer = cmp.Or(s.options.Buffer, 1024)
	s.options.ReactionCounts = s.options.ReactionCounts && !s.options.Verify
	if since := s.options.Since; since != nil {
		s.cursor, s.delivered = new(*since), *since
		if !s.options.ReactionCounts {
			s.cursor.Uncounted = 0
		}
	}

	c.subscriptions[s.room] = append(c.subscriptions[s.room], s)
	s.reconcile()
	for !s.isOpen && s.err == nil {
		if err := s.wait(ctx); err != nil {
			s.end(err)
			s.reconcile()
			return nil, err
		}
	}
	if !s.isOpen {
		return nil, s.err
	}
	return s, nil
}

func (o *SubscribeOptions) check() error {
	switch {
	case o.Last < 0 || o.Buffer < 0:
		return errors.New("tigerchat: Last and Buffer must not be negative")
	case o.Last > 0 && (o.Since != nil || o.Thread != 0):
		return errors.New("tigerchat: Last cannot be combined with Since or Thread")
	case o.Verify && o.Thread != 0:
		return errors.New("tigerchat: Verify needs every entry of the room, so it cannot be combined with Thread")
	}
	return nil
}

// wait releases the client's lock until the subscription may have changed.
func (s *Subscription) wait(ctx context.Context) error {
	changed := s.changed.wait()
	s.client.mu.Unlock()
	defer s.client.mu.Lock()
	return s.client.wait(ctx, changed)
}

// Next waits for the next update. When the subscription has ended and its updates are read, it returns the cause, such
// as [ErrNotMember] or [ErrClosed]. If ctx ends first, the subscription continues.
func (s *Subscription) Next(ctx context.Context) (Update, error) {
	s.client.mu.Lock()
	defer s.client.mu.Unlock()
	for {
		if err := context.Cause(ctx); err != nil {
			return nil, err
		}
		if update := s.roster.next(); update != nil {
			return update, nil
		}
		if len(s.queue) > 0 {
			return s.pop(), nil
		}
		if user, seq, found := takeAny(s.markers.unreported); found {
			return Marker{user, seq}, nil
		}
		if s.err != nil {
			return nil, s.err
		}
		if err := s.wait(ctx); err != nil {
			return nil, err
		}
	}
}

func (s *Subscription) pop() Update {
	next := s.queue[0]
	s.queue[0], s.queue, s.delivered = queued{}, s.queue[1:], next.after
	if s.isFull && len(s.queue) <= s.options.Buffer/2 {
		s.isFull = false
		s.reconcile()
	}
	return next.update
}

// Updates yields the results of [Subscription.Next], up to and including the first error.
func (s *Subscription) Updates(ctx context.Context) iter.Seq2[Update, error] {
	return func(yield func(Update, error) bool) {
		for {
			if update, err := s.Next(ctx); !yield(update, err) || err != nil {
				return
			}
		}
	}
}

// Position returns the place after the last update that was read.
func (s *Subscription) Position() Position {
	s.client.mu.Lock()
	defer s.client.mu.Unlock()
	return s.delivered
}

// Signal sends a transient message, such as "typing", to the room's live subscribers. It is sent at most once, and
// fails with [ErrNotSubscribed] while the subscription is interrupted.
func (s *Subscription) Signal(ctx context.Context, body any) error {
	conn, _ := s.client.current()
	if conn == nil {
		return ErrNotSubscribed.because("the client is not connected")
	}
	_, err := conn.roundTrip(ctx, conn.callSlots, "signal", target{}, object{"room": s.room, "body": body})
	return err
}

// Close ends the subscription and drops its unread updates. The error is always nil.
func (s *Subscription) Close() error {
	s.client.mu.Lock()
	defer s.client.mu.Unlock()
	s.end(ErrClosed)
	s.queue, s.roster, s.markers = nil, roster{}, markers{}
	s.reconcile()
	return nil
}

func (s *Subscription) reconcile() {
	if conn := s.client.conn; conn != nil {
		conn.reconcile(s.room)
	}
}

func (s *Subscription) end(err error) {
	if s.err == nil {
		s.err = err
		// A copy, because a caller may be iterating over the list.
		all := s.client.subscriptions
		all[s.room] = slices.DeleteFunc(slices.Clone(all[s.room]), func(other *Subscription) bool { return other == s })
		if len(all[s.room]) == 0 {
			delete(all, s.room)
		}
		s.changed.notify()
	}
}

func (s *Subscription) enqueue(update Update) {
	s.queue = append(s.queue, queued{update, *cmp.Or(s.cursor, &Position{})})
	// Before the subscription is open, nobody can read from it to make space.
	s.isFull = s.isFull || s.isOpen && len(s.queue) >= s.options.Buffer
	s.changed.notify()
}
