package tigerchat

// Read markers: the user's own, which go through the outbox, and those of other members.

import "context"

// MarkRead moves the user's read marker forward to seq, through the outbox. If ctx ends while it waits for the result,
// the marker is still sent.
func (c *Client) MarkRead(ctx context.Context, room string, seq uint64) (ReadMarker, error) {
	if seq == 0 {
		return c.API.MarkRead(ctx, room, seq)
	}
	return c.mark(ctx, Message{Room: room, Read: seq, KnownEpoch: c.knownEpoch(room)}, nil)
}

// MarkAllRead is [Client.MarkRead] with the room's head. While the connection is lost, that is the last head that the
// client has received, so later messages stay unread.
func (c *Client) MarkAllRead(ctx context.Context, room string) (ReadMarker, error) {
	conn, _ := c.current()
	c.mu.Lock()
	known, hasConnected := c.epochs.lookup(room), c.state.Session.User != ""
	c.mu.Unlock()
	switch {
	case known.head != 0:
		return c.mark(ctx, Message{Room: room, Read: known.head, KnownEpoch: known.epoch}, conn)
	case conn != nil, !hasConnected:
		return c.API.MarkAllRead(ctx, room)
	}
	// The user has seen nothing of the room, so the marker stays.
	info, err := c.RoomInfo(ctx, room)
	return ReadMarker{Commit: info.Commit, Seq: info.Read, Unread: info.Unread}, err
}

func (c *Client) mark(ctx context.Context, marker Message, toHeadOn *conn) (ReadMarker, error) {
	pending, err := c.outbox.enqueue(ctx, &Pending{message: marker, toHeadOn: toHeadOn})
	if err != nil {
		return ReadMarker{}, err
	}
	return (&PendingMarker{pending}).Wait(ctx)
}

// PendingMarker is a read marker in the outbox.
type PendingMarker struct{ pending *Pending }

// EnqueueRead is like [Client.MarkRead], but returns when the marker is in the outbox's store. seq must not be zero.
func (c *Client) EnqueueRead(ctx context.Context, room string, seq uint64) (*PendingMarker, error) {
	return c.EnqueueThreadRead(ctx, room, 0, seq)
}

// EnqueueThreadRead is [Client.EnqueueRead] for the replies to the message thread. seq is a reply's [Event.Seq]. It
// needs [FeatureAttention].
func (c *Client) EnqueueThreadRead(ctx context.Context, room string, thread, seq uint64) (*PendingMarker, error) {
	if seq == 0 {
		return nil, ErrMalformed.because("the seq of a read marker must be at least 1")
	}
	pending, err := c.enqueue(ctx, Message{Room: room, Read: seq, Parent: thread})
	if err != nil {
		return nil, err
	}
	return &PendingMarker{pending}, nil
}

// Wait returns the marker's outcome, or that of a higher one that has replaced it while the client was offline.
func (m *PendingMarker) Wait(ctx context.Context) (ReadMarker, error) {
	for pending := m.pending; ; pending = pending.replacedBy {
		if _, err := pending.Wait(ctx); err != nil {
			return ReadMarker{}, err
		}
		if pending.replacedBy == nil {
			return pending.marker, nil
		}
	}
}

// includes reports whether this marker makes another needless.
func (p *Pending) includes(marker Message) bool {
	p.outbox.mu.Lock()
	defer p.outbox.mu.Unlock()
	return p.err == nil && p.message.Read >= marker.Read && p.message.sharesNumbers(marker)
}

// sharesNumbers reports whether the sequence numbers of two entries of a room name the same messages.
func (m Message) sharesNumbers(other Message) bool {
	return m.KnownEpoch == other.KnownEpoch && m.Cluster == other.Cluster
}

// mergeMarkers drops the waiting markers that the latest includes, so that reading offline does not fill the outbox.
func (o *outbox) mergeMarkers(latest *Pending) {
	marker := latest.Message()
	isIncluded := func(p *Pending) bool {
		old := p.message
		isSameMarker := old.Parent == marker.Parent && old.sharesNumbers(marker)
		return p != latest && isSameMarker && old.Read <= marker.Read && (old.User == "" || old.owner() == marker.owner())
	}
	for _, old := range o.withdraw(marker.lane(), isIncluded) {
		old.replacedBy = latest
		o.finish(old, Receipt{}, nil)
	}
}

// ThreadRead says that the user has read the replies to the message Thread up to Seq, which leaves Unread of them.
type ThreadRead struct {
	Thread uint64 `json:"thread,string"`
	Seq    uint64 `json:"seq,string"`
	Unread int    `json:"unread"`
}

func (c *conn) onThreadRead(room string, read ThreadRead) {
	for _, s := range c.client.subscriptions[room] {
		if s.options.ThreadReads && !s.isFull {
			s.enqueue(read)
		}
	}
	c.reconcile(room)
}

// Marker is a read receipt: another member has read the room up to Seq. A slow reader gets only each user's latest. It
// moves back only after the discontinuities [Retracted] and [Restored], when all markers are reported again.
type Marker struct {
	User string `json:"user"`
	Seq  uint64 `json:"seq,string"`
}

// markers holds the other members' markers, and those that the application does not know yet.
type markers struct{ known, unreported map[string]uint64 }

func (c *conn) onMarker(st *stream, marker Marker) {
	for s := range c.readers(st) {
		if !s.options.Markers || marker.User == c.session.User || marker.Seq <= s.markers.known[marker.User] {
			continue
		}
		if s.markers.known == nil {
			s.markers = markers{map[string]uint64{}, map[string]uint64{}}
		}
		s.markers.known[marker.User], s.markers.unreported[marker.User] = marker.Seq, marker.Seq
		s.changed.notify()
	}
}

func (c *conn) onMemberPage(st *stream, _ string, page MemberPage) (last string) {
	for _, member := range page.Members {
		c.onMarker(st, Marker{member.User, member.Read})
		if page.More {
			last = member.User
		}
	}
	return last
}
