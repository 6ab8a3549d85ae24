package tigerchat

// Stored copies are read again, so that erasures, retention and lost access reach a room that is never opened again.

import (
	"context"
	"errors"
	"maps"
	"time"
)

const (
	// firstRefreshPause lets the application's own views load first.
	firstRefreshPause = 2 * time.Second
	refreshPause      = 30 * time.Minute
	// refreshTimeout keeps an unavailable shard from holding up the other copies.
	refreshTimeout = time.Minute
	// refreshSizeMin allows for a room or an inbox that has grown since its copy was made.
	refreshSizeMin = 30
)

// refreshCopies reads each copy that no view has replaced during a pause, until the client closes.
func (c *Client) refreshCopies(copies map[viewKey]recentView) {
	for pause := firstRefreshPause; sleep(c.ctx, pause) == nil; pause = refreshPause {
		for key, old := range copies {
			conn, err := c.connection(c.ctx)
			if err != nil {
				return
			}
			if current := c.recent.get(key); key.Kind != blocksKind && current.Used == old.Used {
				c.refreshCopy(conn, key, current)
			}
		}
		copies = c.recent.all()
	}
}

func (c *Client) refreshCopy(conn *conn, key viewKey, old recentView) {
	ctx, cancel := context.WithTimeout(c.ctx, refreshTimeout)
	defer cancel()

	var err error
	fresh := recentView{Used: old.Used}
	switch {
	case old.Page != nil:
		fresh.Cluster = conn.session.Cluster
		fresh.Page, err = c.readLastPage(ctx, conn, key, len(old.Page.Messages))
	case old.Inbox != nil:
		fresh.Inbox, err = c.readFirstRooms(ctx, *old.Inbox)
	default:
		return
	}

	if _, isRefusal := errors.AsType[Code](err); ctx.Err() == nil && (err == nil || isRefusal) {
		c.recent.replace(key, old, fresh)
	}
}

func (c *Client) readLastPage(ctx context.Context, conn *conn, key viewKey, size int) (*HistoryPage, error) {
	size = min(max(size, refreshSizeMin), historyPageMax)
	options := TimelineOptions{Thread: key.Thread, NoReplies: key.NoReplies, Notices: key.Notices, PageSize: size}
	l := loader{Timeline: &Timeline{client: c, room: key.Room, options: options}, cluster: conn.session.Cluster}
	page, err := l.fetch(ctx, l.newestPage())
	if err != nil {
		return nil, err
	}

	state := timelineState{limit: size}
	state.reset(page)
	return state.lastPage(size), nil
}

func (c *Client) readFirstRooms(ctx context.Context, old InboxPage) (*InboxPage, error) {
	size := min(max(len(old.Rooms), refreshSizeMin), inboxPageMax)
	page, err := c.Inbox(ctx, InboxQuery{Limit: size})
	if err != nil {
		return nil, err
	}

	// The old rooms stay if their shard does not answer.
	list := inboxList{pageSize: size, size: size}
	list.endListing([]InboxPage{old})
	list.endListing([]InboxPage{page})
	return list.firstPage(), nil
}

func (r *recentViews) all() map[viewKey]recentView {
	r.mu.Lock()
	defer r.mu.Unlock()
	return maps.Clone(r.views)
}

// replace does nothing if the copy has changed since old. It drops the copy if fresh has no content.
func (r *recentViews) replace(key viewKey, old, fresh recentView) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if current := r.views[key]; current.Page != old.Page || current.Inbox != old.Inbox {
		return
	}

	r.needsScrub = true
	if fresh.Page == nil && fresh.Inbox == nil {
		r.remove(key)
	} else {
		r.set(key, fresh)
	}
}
