package tigerchat

import (
	"cmp"
	"context"
	"errors"
	"slices"
)

// replayMax is the most missed entries that a timeline replays. After a longer gap it reads one page.
const replayMax = 500

// loader reads a timeline's pages from one room of one cluster, until the timeline starts again.
//
// Invariant: no entry is applied during a read. With the client's floors, a page is thus never older than the state.
type loader struct {
	*Timeline
	ctx     context.Context
	cluster string
	epoch   uint64
	turn    chan struct{}
	// since is the position of the next subscription.
	since Position
}

// run loads the first page, and follows the room across connections.
func (l *loader) run(conn *conn) error {
	l.view.locked(func() { l.wanted = cmp.Or(l.wanted, new(AtEnd)) })
	if err := l.serveRequests(); err != nil {
		return err
	}

	for {
		err := l.followOn(conn)
		if err != errInterrupted {
			return err
		}
		if conn, err = l.client.connection(l.ctx); err != nil {
			return err
		}
		if err := l.inTurn(l.ctx, l.catchUp); err != nil {
			return err
		}
	}
}

// followOn applies the room's updates. It returns nil if the timeline must be loaded again.
func (l *loader) followOn(conn *conn) error {
	// A thread follows the whole room too, because the edge's filter omits replies to its replies.
	options := SubscribeOptions{Since: new(l.since), Verify: l.options.Verify, ReactionCounts: !l.options.Notices, ThreadReads: true}
	s := &Subscription{client: l.client, room: l.room, options: options, viewOn: conn}
	l.client.mu.Lock()
	s.options.Background = l.isBackground
	l.subscription = s
	l.client.mu.Unlock()

	if _, err := l.client.open(l.ctx, s); err != nil {
		return err
	}
	defer s.Close()

	l.keep()
	l.view.change(func() {
		l.loader = l
		l.state.role = ""
		l.view.setStatus(ViewReady, nil)
	})

	for update := Update(nudge{}); ; {
		if gap, ok := update.(Discontinuity); ok {
			if gap.Reason == Retention {
				return nil
			}
			// The next attempt finds out whether the room has a successor.
			return ErrEpochMismatch
		}

		err := l.inTurn(l.ctx, func() error { return l.handle(update) })
		var needsReload bool
		if l.view.locked(func() { needsReload = l.state.needsReload() }); err != nil || needsReload {
			return err
		}

		update, err = s.Next(l.ctx)
		// A recovery can also retract a message that was acknowledged, but whose entry has not arrived.
		if err := cmp.Or(l.checkCluster(), err); err != nil {
			l.since = s.Position()
			return err
		}
	}
}

func (l *loader) handle(update Update) error {
	defer l.keep()
	// First, so that the entry of a message that has caused a jump finds the list at the end.
	if err := l.serveRequests(); err != nil {
		return err
	}

	switch update := update.(type) {
	case *Event:
		if update.Kind == KindErasure {
			l.view.locked(l.resumeMarker)
		}
		return l.apply(update)
	case Summary:
		return l.applySummary(update)
	case ThreadRead:
		l.view.locked(l.resumeMarker)
		var isCurrent bool
		if l.view.change(func() { isCurrent = l.state.applyThreadRead(update) }); !isCurrent {
			_, err := l.refresh(update.Thread, 1)
			return err
		}
	case Live:
		l.view.locked(l.resumeMarker)
		l.view.pauses = backoff{}
		l.view.change(func() { l.state.settleChanges(update.Seq) })
		// The threads that were read before this are not pushed.
		return l.refreshWhere(func(m *TimelineMessage) bool { return m.UnreadReplies > 0 })
	}
	return nil
}

// serveRequests does the reads that other goroutines have asked for.
func (l *loader) serveRequests() error {
	var wanted *Anchor
	var hasStaleReactions bool
	l.view.locked(func() {
		wanted = l.wanted
		hasStaleReactions = l.hasStaleReactions
		l.hasStaleReactions = false
	})

	switch {
	case wanted != nil:
		return l.jump(wanted)
	case hasStaleReactions:
		return l.refreshWhere(func(*TimelineMessage) bool { return true })
	}
	return nil
}

// catchUp looks for a long gap, and for retention, which no entry announces.
func (l *loader) catchUp() error {
	page, err := l.read(l.ctx, HistoryQuery{Limit: 1}, func(page HistoryPage) { l.state.expire(page.First) })
	if err != nil || page.Head <= l.since.Seq+replayMax {
		return err
	}

	l.view.locked(func() { l.wanted = cmp.Or(l.wanted, new(l.state.anchor())) })
	return l.serveRequests()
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

// fetch returns a page of the room that the first page came from.
func (l *loader) fetch(ctx context.Context, query HistoryQuery) (HistoryPage, error) {
	page, err := l.client.History(ctx, l.room, query)
	if err := cmp.Or(err, l.checkCluster()); err != nil {
		return page, err
	}
	if l.epoch = cmp.Or(l.epoch, page.Epoch); page.Epoch != l.epoch {
		return page, ErrEpochMismatch.because("the room was replaced")
	}

	// Only the pages that extend the list have both of these.
	if query.Current && query.Order == OrderMerged {
		if l.options.NoReplies {
			page.Messages = slices.DeleteFunc(page.Messages, func(e Event) bool { return e.Parent != 0 })
		}
		if l.options.Notices {
			err = l.addNotices(ctx, &page)
		}
	}
	return page, err
}

// read gives a page to use, with the view's lock held, unless it is of another room or comes too late.
func (l *loader) read(ctx context.Context, query HistoryQuery, use func(HistoryPage)) (HistoryPage, error) {
	page, err := l.fetch(ctx, query)
	if err == nil {
		// Otherwise a blocked user's messages would first appear unmarked.
		err = l.client.wait(ctx, l.client.blocks.settled)
	}
	if err != nil {
		return page, err
	}

	l.view.change(func() {
		if err = context.Cause(l.ctx); err == nil {
			use(page)
		}
	})
	return page, err
}

func (l *loader) newestPage() HistoryQuery {
	query := HistoryQuery{Order: OrderMerged, Current: true, Thread: l.options.Thread, Limit: l.options.PageSize}
	if l.options.NoReplies && l.hasAttention() {
		query.Replies = new(false)
	}
	return query
}

func (t *Timeline) hasAttention() bool { return slices.Contains(t.client.Features(), FeatureAttention) }

// addNotices adds those of the range that a page of current messages covers.
func (l *loader) addNotices(ctx context.Context, page *HistoryPage) error {
	query := HistoryQuery{Order: OrderMerged, From: page.From, Limit: historyPageMax}
	for hasMore := page.From != 0; hasMore; {
		raw, err := l.fetch(ctx, query)
		if err != nil {
			return err
		}

		hasMore = raw.Newer && len(raw.Messages) > 0
		for _, entry := range raw.Messages {
			if entry.isNotice() && entry.Seq <= page.Head {
				page.Messages = append(page.Messages, entry)
			}
			if entry.Seq == page.To {
				hasMore = false
				break
			}
			query.continueAfter(entry.Seq, entry.Origin != nil)
		}
	}

	slices.SortFunc(page.Messages, func(a, b Event) int {
		if a.Origin != nil && b.Origin != nil {
			return cmp.Compare(a.Origin.ID, b.Origin.ID)
		}
		return cmp.Compare(a.Seq, b.Seq)
	})
	return nil
}

func (q *HistoryQuery) continueAfter(position uint64, isGlobal bool) {
	if isGlobal {
		q.From = 0
		q.After = position
	} else {
		// An earlier server refuses After.
		q.From = position + 1
	}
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
		default:
			query.continueAfter(position, isGlobal)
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

// apply takes an entry, and reads its message again if the entry does not tell the new state.
func (l *loader) apply(event *Event) (err error) {
	if err := l.learnRole(event); err != nil {
		return err
	}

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

// learnRole reads the user's role if it is unknown, and decides whether this entry is an unread reply.
func (l *loader) learnRole(event *Event) error {
	var isNeeded bool
	l.view.locked(func() { isNeeded = l.state.role == "" && l.state.mayBeUnreadReply(event) })
	if !isNeeded {
		return nil
	}

	info, err := l.client.RoomInfo(l.ctx, l.room)
	l.view.locked(func() { l.state.role = info.Role })
	return err
}

func (l *loader) applySummary(summary Summary) error {
	isStale := map[uint64]bool{}
	l.view.change(func() {
		for _, totals := range summary.Messages {
			isStale[totals.Seq] = !l.state.applyTotals(totals)
		}
		l.state.settleChanges(summary.Seq)
	})
	return l.refreshWhere(func(m *TimelineMessage) bool { return m.Seq <= summary.Stale || isStale[m.Seq] })
}

// refreshWhere reads the stale messages again. Starting again would lose the pages that the user has scrolled to.
func (l *loader) refreshWhere(isStale func(*TimelineMessage) bool) error {
	for seq := uint64(0); ; {
		var span int
		l.view.locked(func() {
			seq = l.state.seqAfter(seq, isStale)
			span = 1
			if l.state.seqAfter(seq, isStale) != 0 {
				span = l.options.PageSize
			}
		})
		if seq == 0 {
			return nil
		}

		page, err := l.refresh(seq, span)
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
