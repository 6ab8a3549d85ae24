package tigerchat

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"sync"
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
}

// TimelineSnapshot is the state of a [Timeline].
type TimelineSnapshot struct {
	Status ViewStatus
	Err    error
	// Messages has the oldest first, in the merged order. Pending messages and the last 100 failed ones come last.
	Messages []*TimelineMessage
	// HasNewer means that older pages have pushed the newest messages beyond the limit.
	HasOlder, HasNewer bool
}

// Timeline is the live list of a room's or thread's messages. It is safe for concurrent use.
type Timeline struct {
	client       *Client
	room         string
	options      TimelineOptions
	stopWatching func()
	// resolving is held while a message is retried or canceled, so that only one of these happens to it.
	resolving sync.Mutex

	// The view's lock guards the rest. loader is nil before the first page.
	view   view
	state  timelineState
	loader *loader
	// marker is the last one that MarkRead has enqueued for the current state.
	marker *Pending
}

// Timeline starts a timeline, also while offline. options may be nil. Call [Timeline.Close] when done.
func (c *Client) Timeline(room string, options *TimelineOptions) (*Timeline, error) {
	t := &Timeline{client: c, room: room, options: *cmp.Or(options, &TimelineOptions{})}
	if t.options.PageSize < 0 || t.options.Limit < 0 {
		return nil, errors.New("tigerchat: PageSize and Limit must not be negative")
	}
	t.state = timelineState{thread: t.options.Thread, limit: cmp.Or(t.options.Limit, 1000)}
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
func (t *Timeline) Send(ctx context.Context, body any, options ...PublishOption) (id string, err error) {
	message, err := newMessage(t.room, body, options)
	if err != nil {
		return "", err
	}
	message.Parent = cmp.Or(message.Parent, t.options.Thread)
	return t.enqueue(ctx, message)
}

func (t *Timeline) enqueue(ctx context.Context, message Message) (id string, err error) {
	if err := context.Cause(t.view.ctx); err != nil {
		return "", err
	}
	message.Key, message.KnownEpoch = "", t.client.knownEpoch(t.room)
	pending, err := t.client.outbox.enqueue(ctx, message, nil)
	if err != nil {
		return "", err
	}
	return pendingID(pending.Message()), nil
}

// Cancel removes a failed message, or a pending one as [Pending.Cancel] does. Otherwise it returns [ErrNotCancelable].
func (t *Timeline) Cancel(ctx context.Context, id string) error {
	t.resolving.Lock()
	defer t.resolving.Unlock()
	var old outboxChange
	t.view.change(func() { old = t.state.outgoing(id); t.state.discard(id) })
	if old.status == MessageFailed {
		return nil
	}
	return t.client.outbox.cancel(ctx, old.message.ID)
}

// Retry replaces a failed message with a new one that has its body and options. For any other it returns [ErrNotFailed].
func (t *Timeline) Retry(ctx context.Context, id string) (newID string, err error) {
	t.resolving.Lock()
	defer t.resolving.Unlock()
	var old outboxChange
	t.view.locked(func() { old = t.state.outgoing(id) })
	if old.status != MessageFailed {
		return "", ErrNotFailed
	}
	if newID, err = t.enqueue(ctx, old.message); err == nil {
		t.view.change(func() { t.state.discard(id) })
	}
	return newID, err
}

// MarkRead moves the room's read marker to the highest Seq of the listed messages, and returns when that is in the
// outbox. A repeat for the same message does nothing, so you can call it for each snapshot.
func (t *Timeline) MarkRead(ctx context.Context) error {
	marker := Message{Room: t.room}
	var last *Pending
	t.view.locked(func() { marker.Read, marker.KnownEpoch, last = t.state.highestSeq(), t.state.epoch, t.marker })
	if marker.Read == 0 || last != nil && last.includes(marker) {
		return context.Cause(t.view.ctx)
	}
	pending, err := t.client.outbox.enqueue(ctx, marker, nil)
	t.view.locked(func() { t.marker = pending })
	return err
}

// LoadOlder adds a page if the timeline has older messages. Offline, it waits until ctx ends.
func (t *Timeline) LoadOlder(ctx context.Context) error { return t.load(ctx, older) }

// LoadNewer is like [Timeline.LoadOlder], for the other end.
func (t *Timeline) LoadNewer(ctx context.Context) error { return t.load(ctx, newer) }

// Close stops the timeline. Its pending messages are still sent. The error is always nil.
func (t *Timeline) Close() error { return t.view.close() }

func (t *Timeline) snapshot() TimelineSnapshot {
	return TimelineSnapshot{t.view.status, t.view.err, t.state.messages(), t.state.more[older], t.state.more[newer]}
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
	t.state.user, t.state.blocked = c.state.Session.User, c.blocks.users
	t.stopWatching = c.outbox.watch(t.room, func(change outboxChange) { t.view.change(func() { t.state.onOutbox(change) }) })
}

func (t *Timeline) clear() {
	t.state.clear()
	t.loader, t.marker = nil, nil
}

func (t *Timeline) follow(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	conn, err := t.client.connection(ctx)
	if err != nil {
		return err
	}
	l := &loader{Timeline: t, ctx: ctx, cluster: conn.session.Cluster, turn: make(chan struct{}, 1)}
	since, err := l.begin()
	if err != nil {
		return err
	}
	// A thread follows the whole room too, because the edge's filter omits replies to its replies.
	subscription, err := t.client.Subscribe(ctx, t.room, &SubscribeOptions{Since: &since, Verify: t.options.Verify, ReactionCounts: true})
	if err != nil {
		return err
	}
	defer subscription.Close()
	t.view.change(func() { t.loader, t.view.status, t.view.err = l, ViewReady, nil })
	for {
		update, err := subscription.Next(ctx)
		// A recovery can also retract a message that was acknowledged, but whose entry has not arrived.
		if err := cmp.Or(err, l.checkCluster()); err != nil {
			return err
		}
		switch update := update.(type) {
		case *Event:
			err = l.inTurn(ctx, func() error { return l.apply(update) })
		case Summary:
			err = l.inTurn(ctx, func() error { return l.applySummary(update) })
		case Discontinuity:
			if update.Reason == Retention {
				return nil
			}
			// The next attempt finds out whether the room has a successor.
			return ErrEpochMismatch
		case Live:
			t.view.pauses = backoff{}
			if current, _ := t.client.current(); current != conn {
				conn, err = current, l.inTurn(ctx, l.expire)
			}
		}
		var needsReload bool
		if t.view.locked(func() { needsReload = t.state.needsReload() }); err != nil || needsReload {
			return err
		}
	}
}

func (t *Timeline) load(ctx context.Context, side side) error {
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
	return err
}

// loader reads a timeline's pages from one room of one cluster, until the timeline starts again.
//
// Invariant: no entry is applied during a read. With the client's floors, a page is thus never older than the state.
type loader struct {
	*Timeline
	ctx     context.Context
	cluster string
	epoch   uint64
	turn    chan struct{}
}

func (l *loader) inTurn(ctx context.Context, work func() error) error {
	select {
	case l.turn <- struct{}{}:
		defer func() { <-l.turn }()
		return work()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (l *loader) checkCluster() error {
	if l.client.State().Session.Cluster != l.cluster {
		return ErrClusterReplaced.asError()
	}
	return nil
}

// read gives a page to use, with the view's lock held, unless it is of another room or comes too late.
func (l *loader) read(ctx context.Context, query HistoryQuery, use func(HistoryPage)) (HistoryPage, error) {
	page, err := l.client.History(ctx, l.room, query)
	if err := cmp.Or(err, l.checkCluster()); err != nil {
		return page, err
	}
	if page.Epoch != l.epoch {
		return page, ErrEpochMismatch.because("the room was replaced")
	}
	l.view.change(func() {
		if err = context.Cause(l.ctx); err == nil {
			use(page)
		}
	})
	return page, err
}

func (l *loader) newestPage() HistoryQuery {
	return HistoryQuery{Order: OrderMerged, Current: true, Thread: l.options.Thread, Limit: l.options.PageSize}
}

// begin loads the newest messages, and returns the position to subscribe at.
func (l *loader) begin() (Position, error) {
	page, err := l.client.History(l.ctx, l.room, l.newestPage())
	if err == nil {
		// Otherwise a blocked user's messages would first appear unmarked.
		err = l.client.wait(l.ctx, l.client.blocks.settled)
	}
	if err != nil {
		return Position{}, err
	}
	l.epoch = page.Epoch
	l.view.change(func() { l.state.reset(page) })
	if len(page.Messages) == 0 {
		err = l.extend(l.ctx, older, page.From)
	}
	return Position{Cluster: l.cluster, Epoch: page.Epoch, Seq: page.Head, Chain: page.Chain}, err
}

// extend reads beyond position until a page has a message: one may cover only edits and reactions.
func (l *loader) extend(ctx context.Context, side side, position uint64) error {
	var isGlobal bool
	l.view.locked(func() { isGlobal = l.state.isGlobal() })
	for {
		var hasMore bool
		if l.view.locked(func() { hasMore = l.state.more[side] }); !hasMore {
			return nil
		}
		query, use := l.newestPage(), func(page HistoryPage) { l.state.extend(side, page) }
		switch {
		case position == 0:
			// Retention has removed the window, or what follows it.
			side, use = older, l.state.reset
		case side == older:
			query.Before = position
		case isGlobal:
			query.After = position
		default:
			// An earlier server refuses After.
			query.From = position + 1
		}
		page, err := l.read(ctx, query, use)
		switch isGone := position != 0 && errors.Is(err, ErrPositionGone); {
		case isGone && side == older:
			_, err = l.read(ctx, HistoryQuery{Limit: 1}, func(page HistoryPage) { l.state.startAt(page.First) })
			return err
		case isGone:
			position = 0
		case err != nil, len(page.Messages) > 0, page.From == 0:
			return err
		case side == older:
			position = page.From
		default:
			position = page.To
		}
	}
}

// expire looks for retention, which no entry announces.
func (l *loader) expire() error {
	_, err := l.read(l.ctx, HistoryQuery{Limit: 1}, func(page HistoryPage) { l.state.expire(page.First) })
	return err
}

// apply takes an entry, and reads its message again if the entry does not tell the new state.
func (l *loader) apply(event *Event) (err error) {
	var needed stale
	l.view.change(func() { needed = l.state.apply(event) })
	if needed.parentOf != 0 {
		_, err = l.read(l.ctx, HistoryQuery{From: needed.parentOf, Limit: 1}, func(page HistoryPage) {
			for _, erased := range page.Messages {
				if _, found := l.state.search(erased.Parent); found {
					needed.message = erased.Parent
				}
			}
		})
	}
	if needed.message != 0 {
		_, err = l.refresh(needed.message, 1)
	}
	return err
}

func (l *loader) applySummary(summary Summary) error {
	for _, totals := range summary.Messages {
		var isCurrent bool
		if l.view.change(func() { isCurrent = l.state.applyTotals(totals) }); isCurrent {
			continue
		}
		if _, err := l.refresh(totals.Seq, 1); err != nil {
			return err
		}
	}

	// Starting again would lose the pages that the user has scrolled to.
	for seq := uint64(0); ; {
		if l.view.locked(func() { seq = l.state.seqAfter(seq) }); seq == 0 || seq > summary.Stale {
			return nil
		}
		page, err := l.refresh(seq, l.options.PageSize)
		if err != nil {
			return err
		}
		seq = max(seq, page.To)
	}
}

// refresh reads messages of the window again.
func (l *loader) refresh(from uint64, limit int) (HistoryPage, error) {
	return l.read(l.ctx, HistoryQuery{From: from, Limit: limit, Current: true}, l.state.refresh)
}
