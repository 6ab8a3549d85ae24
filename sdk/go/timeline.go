package tigerchat

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"slices"
)

const historyPageMax = 200

// TimelineOptions configure a [Timeline].
type TimelineOptions struct {
	// Thread lists only the replies to this message, and makes Send reply to it.
	Thread uint64
	// PageSize is how many messages are loaded at once: 50 by default, and at most 200.
	PageSize int
	// Limit is the most committed messages in memory. The default is 1,000. Beyond it, messages leave at the other end.
	Limit int
	// Verify checks the entries that arrive live, as [SubscribeOptions.Verify] does. It does not check pages.
	// It needs every entry, so avoid it in large rooms.
	Verify bool
	// At is where the timeline opens. The default is [AtEnd].
	At Anchor
	// NoReplies leaves replies out of a room's timeline.
	NoReplies bool
	// Notices adds the changes of members and settings to a room's timeline. It needs every entry, as Verify does.
	Notices bool
	// Background means that the user does not see the timeline, so it does not suppress their notifications.
	Background bool
}

// TimelineSnapshot is the state of a [Timeline].
type TimelineSnapshot struct {
	Status ViewStatus
	Err    error
	// Messages has the oldest first, in the merged order. Pending and failed messages come last.
	Messages []*TimelineMessage
	// HasNewer means that the list does not reach the newest message.
	HasOlder, HasNewer bool
	// FirstUnread is the Seq of the first message that was unread when the timeline last went to [AtUnread], or zero.
	FirstUnread uint64
	// Cached means that this is a recent copy, which the first read replaces.
	Cached bool
}

// Timeline is the live list of a room's or thread's messages. It is safe for concurrent use.
type Timeline struct {
	client       *Client
	room         string
	options      TimelineOptions
	stopWatching func()

	// The client's lock guards these two. subscription is nil before the first.
	subscription *Subscription
	isBackground bool

	// The view's lock guards the rest. loader is nil before the first page.
	view   view
	state  timelineState
	loader *loader
	// marker is the last one that MarkRead has enqueued for the current state.
	marker *Pending
	// wanted is the place that the timeline has yet to go to, or nil.
	wanted *Anchor
	// hasStaleReactions means that the user's blocks have changed since the messages were read.
	hasStaleReactions bool
}

// Timeline starts a timeline, also while offline. options may be nil. Call [Timeline.Close] when done.
func (c *Client) Timeline(room string, options *TimelineOptions) (*Timeline, error) {
	t := &Timeline{client: c, room: room, options: *cmp.Or(options, &TimelineOptions{})}
	if t.options.PageSize < 0 || t.options.Limit < 0 {
		return nil, errors.New("tigerchat: PageSize and Limit must not be negative")
	}
	if t.options.Thread != 0 {
		t.options.NoReplies = false
		t.options.Notices = false
	}

	t.wanted = new(t.options.At)
	t.isBackground = t.options.Background
	t.state = timelineState{
		thread: t.options.Thread, limit: cmp.Or(t.options.Limit, 1000),
		omitsReplies: t.options.NoReplies, hasNotices: t.options.Notices,
	}
	t.options.PageSize = min(cmp.Or(t.options.PageSize, 50), t.state.limit, historyPageMax)
	if err := t.view.start(c, t); err != nil {
		return nil, err
	}
	return t, nil
}

// Snapshot returns the current state.
func (t *Timeline) Snapshot() (snapshot TimelineSnapshot) {
	t.view.locked(func() { snapshot = t.snapshot() })
	return snapshot
}

// Snapshots yields the current state and then each change, until the timeline or ctx ends. A slow reader skips to the
// latest.
func (t *Timeline) Snapshots(ctx context.Context) iter.Seq[TimelineSnapshot] {
	return snapshots(ctx, &t.view, t.snapshot)
}

// Send is [Client.Enqueue] for this room or thread, and returns the message's id. Its outcome shows in the snapshots.
// A timeline that is not at the end jumps there.
func (t *Timeline) Send(ctx context.Context, body any, options ...PublishOption) (id string, err error) {
	message, err := newMessage(t.room, body, options)
	if err := cmp.Or(err, context.Cause(t.view.ctx)); err != nil {
		return "", err
	}
	message.Parent = cmp.Or(message.Parent, t.options.Thread)
	message.KnownEpoch = t.client.knownEpoch(t.room)

	t.showEnd()
	pending, err := t.client.outbox.enqueue(ctx, &Pending{message: message})
	if err != nil {
		return "", err
	}
	return pendingID(pending.Message()), nil
}

// showEnd lets a user who sends see their message.
func (t *Timeline) showEnd() {
	var isAway bool
	t.view.locked(func() { isAway = t.state.more[newer] || t.wanted != nil && *t.wanted != AtEnd })
	if isAway {
		t.request(AtEnd)
	}
}

// Cancel is [Client.Cancel] for the ID of a [TimelineMessage] or a [PendingChange].
func (t *Timeline) Cancel(ctx context.Context, id string) error {
	return t.client.Cancel(ctx, t.outgoing(id).message.ID)
}

// Retry is [Client.Retry] for the ID of a [TimelineMessage] or a [PendingChange].
func (t *Timeline) Retry(ctx context.Context, id string) (newID string, err error) {
	old := t.outgoing(id)
	if old.status != MessageFailed {
		return "", ErrNotFailed
	}
	if err := context.Cause(t.view.ctx); err != nil {
		return "", err
	}

	if old.message.Method == "" {
		t.showEnd()
	}
	pending, err := t.client.Retry(ctx, old.message.ID)
	if err != nil {
		return "", err
	}
	return pendingID(pending.Message()), nil
}

func (t *Timeline) outgoing(id string) (entry outboxChange) {
	t.view.locked(func() { entry = t.state.outgoing(id) })
	return entry
}

// JumpTo replaces the list with the page at another place, with one read. Offline, it waits until ctx ends, and the
// timeline still jumps after the reconnect.
func (t *Timeline) JumpTo(ctx context.Context, at Anchor) error {
	t.request(at)
	return t.view.await(ctx, func() bool { return t.wanted == nil })
}

func (t *Timeline) request(at Anchor) {
	t.view.locked(func() { t.wanted = &at })
	t.nudge()
}

func (t *Timeline) nudge() {
	t.client.mu.Lock()
	defer t.client.mu.Unlock()
	t.subscription.nudge()
}

// MarkRead moves the read marker of the room or thread to the highest Seq of the listed messages, and returns when that
// is in the outbox. A repeat for the same message does nothing, so you can call it for each snapshot.
// Without [FeatureAttention], a thread has no marker and nothing is marked.
//
// With NoReplies, the marker waits before a mention in a reply until that thread is read. If there may be one, MarkRead
// returns at once, and the marker enters the outbox when the server has answered.
func (t *Timeline) MarkRead(ctx context.Context) error {
	var marker Message
	var last *Pending
	t.view.locked(func() { marker, last = t.markerAt(t.state.readSeq()), t.marker })
	if marker.Read == 0 || last != nil && last.includes(marker) || t.takeForCheck(marker) {
		return context.Cause(t.view.ctx)
	}
	pending, err := t.client.outbox.enqueue(ctx, &Pending{message: marker})
	t.view.locked(func() { t.marker = pending })
	return err
}

// markerAt needs the view's lock.
func (t *Timeline) markerAt(seq uint64) Message {
	return Message{Room: t.room, Parent: t.options.Thread, Read: seq, KnownEpoch: t.state.epoch, Cluster: t.state.cluster}
}

// LoadOlder adds a page if the timeline has older messages. Offline, it waits until ctx ends.
func (t *Timeline) LoadOlder(ctx context.Context) error { return t.load(ctx, older) }

// LoadNewer is like [Timeline.LoadOlder], for the other end.
func (t *Timeline) LoadNewer(ctx context.Context) error { return t.load(ctx, newer) }

// Close stops the timeline. Its pending messages are still sent. The error is always nil.
func (t *Timeline) Close() error { return t.view.close() }

func (t *Timeline) snapshot() TimelineSnapshot {
	return TimelineSnapshot{
		Status: t.view.status, Err: t.view.err, Messages: t.state.messages(), HasOlder: t.state.more[older],
		HasNewer: t.state.more[newer], FirstUnread: t.state.firstUnread, Cached: t.view.isCached,
	}
}

func (t *Timeline) register(isOpen bool) {
	c := t.client
	if !isOpen {
		delete(c.timelines, t)
		t.stopWatching()
		return
	}
	c.timelines[t] = true
	c.needBlocks()
	t.state.user = c.owner.User
	t.state.blocked = c.blocks.users
	t.state.features = c.features
	t.stopWatching = c.outbox.watch(t.room, func(change outboxChange) { t.view.change(func() { t.state.onOutbox(change) }) })
	t.restore()
}

func (t *Timeline) clear() {
	t.state.clear()
	t.loader, t.marker = nil, nil
}

func (t *Timeline) key() viewKey {
	o := t.options
	return viewKey{Kind: timelineKind, Room: t.room, Thread: o.Thread, NoReplies: o.NoReplies, Notices: o.Notices}
}

// restore starts with the recent copy, if there is one for the place at which the timeline opens.
func (t *Timeline) restore() {
	kept := t.client.recent.get(t.key())
	page := kept.Page
	if page == nil {
		return
	}
	isAnchor := func(e Event) bool { return AtMessage(e.Seq) == t.options.At }
	if t.options.At.isMessage() && !slices.ContainsFunc(page.Messages, isAnchor) {
		return
	}

	// What the user writes while they see this room must not reach a later room of its name.
	t.client.epochs.learn(t.room, page.Epoch, 0)
	t.client.histories.noteShown(t.room, kept.Cluster)
	t.view.change(func() {
		t.state.enterCluster(kept.Cluster)
		t.state.reset(*page)
		t.view.showCached()
	})
}

// keep makes the last page the recent copy.
func (t *Timeline) keep() {
	var kept recentView
	t.view.locked(func() { kept = recentView{Page: t.state.lastPage(t.options.PageSize), Cluster: t.state.cluster} })
	if kept.Page != nil {
		t.client.recent.put(t.key(), kept)
	}
}

func (t *Timeline) follow(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	conn, err := t.client.connection(ctx)
	if err != nil {
		return err
	}

	l := &loader{Timeline: t, ctx: ctx, cluster: conn.session.Cluster, turn: make(chan struct{}, 1)}
	err = l.run(conn)
	if isAny(err, ErrParentUnknown) {
		t.client.recent.drop(t.key())
	} else if _, isRefusal := errors.AsType[Code](err); isRefusal && !errors.Is(err, ErrClosed) {
		t.client.recent.dropRoom(t.room)
	}
	return err
}

func (t *Timeline) load(ctx context.Context, side side) error {
	if err := t.view.await(ctx, func() bool { return !t.view.isCached }); err != nil && ctx.Err() != nil {
		return err
	}

	var l *loader
	if t.view.locked(func() { l = t.loader }); l == nil {
		return context.Cause(t.view.ctx)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(l.ctx, cancel)()
	err := l.inTurn(ctx, func() error {
		var end *TimelineMessage
		t.view.locked(func() { end = t.state.end(side) })
		if t.options.Thread != 0 {
			return l.extend(ctx, side, end.ThreadSeq)
		}
		return l.extend(ctx, side, end.Seq)
	})
	if l.ctx.Err() != nil {
		// The timeline has started again or has ended, so the page is not needed.
		return context.Cause(t.view.ctx)
	}

	// Only the view's goroutine writes the recent copy, so that none outlives the loss of access.
	t.nudge()
	return err
}
