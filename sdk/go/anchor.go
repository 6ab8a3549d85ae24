package tigerchat

import (
	"errors"
	"math"
)

// Anchor is a place at which a [Timeline] opens, or to which it jumps.
type Anchor uint64

const (
	// AtEnd is the newest page.
	AtEnd Anchor = 0
	// AtUnread is the page around the user's read marker.
	AtUnread Anchor = math.MaxUint64
)

// AtMessage is the page around the message with this [Event.Seq], also in a thread. It is the oldest page if the
// message has expired, and the newest if there is no such message yet.
func AtMessage(seq uint64) Anchor { return Anchor(seq) }

func (a Anchor) isMessage() bool { return a != AtEnd && a != AtUnread }

// jump replaces the window, and then clears the request unless there is a later one.
func (l *loader) jump(wanted *Anchor) error {
	query, marker, err := l.locate(*wanted)
	if err != nil {
		return err
	}

	use := func(page HistoryPage) {
		l.state.enterCluster(l.cluster)
		l.state.reset(page)
		if query.AroundUnread {
			marker = page.Read
		}
		if *wanted == AtUnread {
			l.state.findFirstUnread(marker)
		}
	}
	page, err := l.read(l.ctx, query, use)
	if refusal, ok := errors.AsType[*Error](err); ok && refusal.Code == ErrPositionGone {
		query = l.newestPage()
		query.From = refusal.Seq
		page, err = l.read(l.ctx, query, use)
	}
	if isAny(err, ErrPositionAhead, ErrPositionGone) {
		query = l.newestPage()
		page, err = l.read(l.ctx, query, use)
	}

	if err == nil && len(page.Messages) == 0 {
		if err = l.extend(l.ctx, newer, page.To); err == nil {
			err = l.extend(l.ctx, older, page.From)
		}
	}
	if err != nil {
		return err
	}

	l.since = Position{Cluster: l.cluster, Epoch: page.Epoch, Seq: page.Head, Chain: page.Chain}
	l.view.change(func() {
		if l.wanted == wanted {
			l.wanted = nil
		}
	})
	return nil
}

// locate returns the query for the page at an anchor, and the read marker if that page will not have it.
func (l *loader) locate(at Anchor) (query HistoryQuery, marker uint64, err error) {
	query = l.newestPage()
	isThread := l.options.Thread != 0
	switch {
	case at == AtEnd:
	case at == AtUnread && l.hasAttention():
		query.AroundUnread = true
	case at == AtUnread:
		var info RoomInfo
		info, err = l.client.RoomInfo(l.ctx, l.room)
		marker = info.Read
		if !isThread && marker < info.Head {
			query.Around = marker + 1
		}
	case isThread:
		query.Around, err = l.threadSeqOf(uint64(at))
	default:
		query.Around = uint64(at)
	}
	return query, marker, err
}

// threadSeqOf returns a reply's position in the thread, or zero for the end.
func (l *loader) threadSeqOf(seq uint64) (uint64, error) {
	page, err := l.fetch(l.ctx, HistoryQuery{From: seq, Limit: 1})
	switch {
	case isAny(err, ErrPositionGone), err == nil && seq <= l.options.Thread:
		return 1, nil
	case isAny(err, ErrPositionAhead):
		return 0, nil
	case err != nil, len(page.Messages) == 0, page.Messages[0].Parent != l.options.Thread:
		return 0, err
	}
	return page.Messages[0].ThreadSeq, nil
}

// anchor returns the place that the window shows.
func (s *timelineState) anchor() Anchor {
	if !s.more[newer] || len(s.rows) == 0 {
		return AtEnd
	}
	return AtMessage(s.rows[len(s.rows)/2].message.Seq)
}

func (s *timelineState) findFirstUnread(marker uint64) {
	s.firstUnread = s.seqAfter(marker, func(m *TimelineMessage) bool {
		return m.Author != s.user && m.Notice == 0 && !m.Erased
	})
}
