package tigerchat

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"maps"
	"slices"
	"time"
)

const (
	inboxPageMax = 100
	// inboxPause follows a listing, for each of its pages. It bounds the reads that busy rooms cause.
	inboxPause = 500 * time.Millisecond
)

// InboxOptions configure an [InboxView].
type InboxOptions struct {
	// PageSize is how many rooms are loaded at first, and added by LoadMore. The default is 30.
	PageSize int
	// Hidden lists the hidden rooms in place of the others, without last messages. It needs [FeaturePeople].
	Hidden bool
}

// InboxSnapshot is the state of an [InboxView]. Snapshots share what their rooms point to, so do not change that.
type InboxSnapshot struct {
	Status ViewStatus
	Err    error
	// Rooms has the most recently active first.
	Rooms []InboxRoom
	// Unread and Mentions are sums over all rooms, loaded or not, except hidden and silenced ones.
	Unread, Mentions int
	HasMore          bool
	// Cached means that this is a recent copy, which the first listing replaces.
	Cached bool
}

// InboxView is the live list of the user's rooms. It is safe for concurrent use.
type InboxView struct {
	client  *Client
	view    view
	list    inboxList
	blocked map[string]bool
}

// InboxView starts a view, also while offline. options may be nil. Call [InboxView.Close] when done.
func (c *Client) InboxView(options *InboxOptions) (*InboxView, error) {
	options = cmp.Or(options, &InboxOptions{})
	size := cmp.Or(options.PageSize, 30)
	if size < 0 {
		return nil, errors.New("tigerchat: PageSize must not be negative")
	}
	i := &InboxView{client: c, list: inboxList{isHidden: options.Hidden, pageSize: size, size: size, isStale: true}}
	if err := i.view.start(c, i); err != nil {
		return nil, err
	}
	return i, nil
}

// Snapshot returns the current state.
func (i *InboxView) Snapshot() (snapshot InboxSnapshot) {
	i.view.locked(func() { snapshot = i.snapshot() })
	return snapshot
}

// Snapshots yields the current state and then each change, until the view or ctx ends. A slow reader skips to the latest.
func (i *InboxView) Snapshots(ctx context.Context) iter.Seq[InboxSnapshot] {
	return snapshots(ctx, &i.view, i.snapshot)
}

// LoadMore extends the list by a page, as soon as there is a connection.
func (i *InboxView) LoadMore() { i.view.change(i.list.grow) }

// Close stops the view. The error is always nil.
func (i *InboxView) Close() error { return i.view.close() }

func (i *InboxView) snapshot() InboxSnapshot {
	rooms := slices.Clone(i.list.rooms)
	for at, item := range rooms {
		rooms[at].LastBlocked = item.Last != nil && i.blocked[item.Last.Author]
	}
	return InboxSnapshot{i.view.status, i.view.err, rooms, i.list.unread, i.list.mentions, i.list.hasMore, i.view.isCached}
}

func (i *InboxView) register(isOpen bool) {
	if isOpen {
		i.client.inboxes[i] = true
		i.client.needBlocks()
		i.blocked = i.client.blocks.users
		i.restore()
	} else {
		delete(i.client.inboxes, i)
	}
}

// restore starts with the recent copy, if there is one.
func (i *InboxView) restore() {
	if page := i.client.recent.get(viewKey{Kind: inboxKind}).Inbox; page != nil && !i.list.isHidden {
		i.list.endListing([]InboxPage{*page})
		i.view.showCached()
	}
}

// keep makes the first page the recent copy.
func (i *InboxView) keep() {
	var page *InboxPage
	i.view.locked(func() {
		if l := &i.list; i.view.status == ViewReady && !i.view.isCached && !l.isHidden {
			page = l.firstPage()
		}
	})
	if page != nil {
		i.client.recent.put(viewKey{Kind: inboxKind}, recentView{Inbox: page})
	}
}

func (i *InboxView) clear() {
	i.list = inboxList{isHidden: i.list.isHidden, pageSize: i.list.pageSize, size: i.list.size, isStale: true}
}

func (i *InboxView) follow(ctx context.Context) error {
	defer i.keep()
	for isStale := range snapshots(ctx, &i.view, func() bool { return i.list.isStale }) {
		i.keep()
		if !isStale {
			continue
		}
		// A new connection makes the list stale, so a listing that began before it would be repeated.
		if _, err := i.client.connection(ctx); err != nil {
			return err
		}
		var size int
		i.view.locked(func() { size = i.list.beginListing() })
		pages, err := i.readPages(ctx, size)
		if err == nil {
			// Otherwise a blocked user's message would first appear unmarked.
			err = i.client.wait(ctx, i.client.blocks.settled)
		}
		if err != nil {
			return err
		}
		i.view.change(func() {
			i.list.endListing(pages)
			i.view.setStatus(ViewReady, nil)
		})
		i.keep()
		i.view.pauses = backoff{}
		if sleep(ctx, inboxPause*time.Duration(len(pages))) != nil {
			break
		}
	}
	return context.Cause(ctx)
}

func (i *InboxView) readPages(ctx context.Context, left int) (pages []InboxPage, err error) {
	for page := (InboxPage{More: true}); page.More && left > 0; left -= len(page.Rooms) {
		query := InboxQuery{Before: page.Before, Limit: min(left, inboxPageMax), Hidden: i.list.isHidden}
		if page, err = i.client.Inbox(ctx, query); err != nil {
			return nil, err
		}
		pages = append(pages, page)
	}
	return pages, nil
}

// inboxList has the user's most recently active rooms, from listings and pushes. It does no IO.
type inboxList struct {
	isHidden         bool
	pageSize, size   int
	rooms            []InboxRoom
	unread, mentions int
	hasMore          bool
	// isStale means that another listing is needed.
	isStale bool
	// pushes arrived during the listing in flight, and may be newer than it. It is nil between listings.
	pushes map[string]InboxChange
}

func (l *inboxList) firstPage() *InboxPage {
	rooms := slices.Clone(l.rooms[:min(len(l.rooms), l.pageSize)])
	return &InboxPage{Rooms: rooms, Unread: l.unread, Mentions: l.mentions, More: l.hasMore || len(rooms) < len(l.rooms)}
}

func (l *inboxList) grow() {
	if l.hasMore {
		l.size, l.isStale = len(l.rooms)+l.pageSize, true
	}
}

// beginListing returns the number of rooms to read.
func (l *inboxList) beginListing() int {
	l.isStale, l.pushes = false, map[string]InboxChange{}
	return l.size
}

func (l *inboxList) endListing(pages []InboxPage) {
	isPartial := slices.ContainsFunc(pages, func(page InboxPage) bool { return page.Partial })
	listed := map[string]InboxRoom{}
	for _, old := range l.rooms {
		// A room is missing if its shard did not answer, or if it has moved to a page that was read already.
		if _, hasChanged := l.pushes[old.Room]; hasChanged || isPartial {
			listed[old.Room] = old
		}
	}
	for _, page := range pages {
		for _, item := range page.Rooms {
			if l.isHidden {
				// No push announces an erasure in a hidden room, so its text would stay.
				item.Last = nil
			}
			listed[item.Room] = item
		}
	}
	rooms := slices.SortedFunc(maps.Values(listed), func(a, b InboxRoom) int {
		return cmp.Or(cmp.Compare(b.Time, a.Time), cmp.Compare(a.Room, b.Room))
	})
	last := pages[len(pages)-1]
	// If the totals changed between pages, they may include a marker that its room lacks. Its push would count twice.
	l.isStale = l.isStale || slices.ContainsFunc(pages, func(page InboxPage) bool {
		return page.Unread != last.Unread || page.Mentions != last.Mentions
	})
	if isPartial {
		last.Unread, last.Mentions = max(last.Unread, l.unread), max(last.Mentions, l.mentions)
	}
	l.rooms, l.hasMore = rooms[:min(len(rooms), l.size)], last.More || len(rooms) > l.size
	l.unread, l.mentions = last.Unread, last.Mentions
	for _, change := range l.pushes {
		l.apply(change)
	}
	l.pushes, l.isStale = nil, l.isStale || isPartial
}

func (l *inboxList) apply(change InboxChange) {
	if l.isHidden {
		// A push does not have the state of a hidden room.
		l.isStale = true
		return
	}
	if l.pushes != nil {
		l.pushes[change.Room], l.isStale = change, true
	}
	at := slices.IndexFunc(l.rooms, func(item InboxRoom) bool { return item.Room == change.Room })
	if at < 0 {
		l.isStale = true
		return
	}
	item := &l.rooms[at]
	// A push has neither the title nor the last message, so only a moved marker needs no listing.
	l.isStale = l.isStale || change.Removed || change.Head != item.Head || change.Read <= item.Read
	l.count(item, -1)
	if change.Removed {
		l.rooms = slices.Delete(l.rooms, at, at+1)
		return
	}
	item.Head, item.Role, item.Read = change.Head, change.Role, change.Read
	item.Unread, item.Mentions, item.Silenced = change.Unread, change.Mentions, change.Silenced
	item.Notify = change.Notify
	item.FirstMention = change.FirstMention
	l.count(item, 1)
}

func (l *inboxList) count(item *InboxRoom, sign int) {
	if !item.Silenced {
		l.mentions = max(l.mentions+sign*item.Mentions, 0)
	}
	if !item.Silenced && item.Notify != NotifyMentions {
		l.unread = max(l.unread+sign*item.Unread, 0)
	}
}
