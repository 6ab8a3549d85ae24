package tigerchat

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"
)

// savePause is the least time between two writes of recent views.
const savePause = time.Second

const (
	timelineKind = "timeline"
	inboxKind    = "inbox"
	blocksKind   = "blocks"
)

// viewKey names a recent view among those of one account.
type viewKey struct {
	Kind      string `json:"kind"`
	Room      string `json:"room,omitzero"`
	Thread    uint64 `json:"thread,string,omitzero"`
	NoReplies bool   `json:"no_replies,omitzero"`
	Notices   bool   `json:"notices,omitzero"`
}

// storedKey, as JSON, is a key of a [ViewStore].
type storedKey struct {
	owner
	viewKey
}

// recentView is the copy of one kind of view. What it points to is replaced, and never changed.
type recentView struct {
	// Used is higher for a view that was used later.
	Used    uint64          `json:"used,string"`
	Page    *HistoryPage    `json:"page,omitzero"`
	Inbox   *InboxPage      `json:"inbox,omitzero"`
	Blocked map[string]bool `json:"blocked,omitzero"`
	// Cluster is the id under which Page was read.
	Cluster string `json:"cluster,omitzero"`
}

// recentViews has what a new view shows until its first read. No other lock is taken while its lock is held.
type recentViews struct {
	// store may be nil. Unless isDurable, the client only deletes from it: a program that gives a store for its outbox
	// has not asked for the messages of other users on disk.
	store     ViewStore
	isDurable bool
	// limit is the most timelines. If it is zero, nothing is kept.
	limit int
	wake  chan struct{}

	mu sync.Mutex
	// unclaimed has the store's content until the client knows its user.
	unclaimed map[string][]byte
	account   owner
	views     map[viewKey]recentView
	lastUsed  uint64
	// unsaved has the keys whose value in the store is out of date.
	unsaved map[storedKey]bool
	// needsScrub means that the next write may leave erased text in the store's free space.
	needsScrub bool
}

func loadRecentViews(ctx context.Context, config Config) (r *recentViews, err error) {
	r = &recentViews{
		limit: max(cmp.Or(config.RecentViews, 20), 0), wake: make(chan struct{}, 1),
		views: map[viewKey]recentView{}, unsaved: map[storedKey]bool{},
	}
	if store, ok := config.Store.(ViewStore); ok {
		r.store = store
		r.isDurable = config.User != "" && r.limit > 0
		r.unclaimed, err = store.LoadViews(ctx)
	}
	return r, err
}

func (r *recentViews) adopt(account owner) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.account = account
	for name, value := range r.unclaimed {
		var key storedKey
		if json.Unmarshal([]byte(name), &key) != nil || !key.matches(account) {
			continue
		}

		// A copy is deleted if this client would not keep it current, or cannot read it.
		var view recentView
		if !r.isDurable || json.Unmarshal(value, &view) != nil {
			r.unsaved[key] = true
			continue
		}
		r.views[key.viewKey] = view
		r.lastUsed = max(r.lastUsed, view.Used)
	}
	r.unclaimed = nil
	r.evict()
}

// get returns the zero value if there is no copy.
func (r *recentViews) get(key viewKey) recentView {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.views[key]
}

func (r *recentViews) put(key viewKey, view recentView) {
	if r.limit == 0 {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()

	for other, old := range r.views {
		if view.Page != nil && old.Page != nil && other.Room == key.Room && old.Page.Epoch != view.Page.Epoch {
			r.remove(other)
		}
	}

	_, isKnown := r.views[key]
	r.lastUsed++
	view.Used = r.lastUsed
	r.set(key, view)
	if !isKnown {
		r.evict()
	}
}

func (r *recentViews) evict() {
	keys := slices.DeleteFunc(slices.Collect(maps.Keys(r.views)), func(key viewKey) bool { return key.Kind != timelineKind })
	slices.SortFunc(keys, func(a, b viewKey) int { return cmp.Compare(r.views[a].Used, r.views[b].Used) })
	for _, key := range keys[:max(len(keys)-r.limit, 0)] {
		r.remove(key)
	}
}

func (r *recentViews) set(key viewKey, view recentView) {
	r.views[key] = view
	r.markUnsaved(key)
}

func (r *recentViews) remove(key viewKey) {
	delete(r.views, key)
	r.markUnsaved(key)
}

func (r *recentViews) markUnsaved(key viewKey) {
	if r.isDurable {
		r.unsaved[storedKey{r.account, key}] = true
		wakeUp(r.wake)
	}
}

func (r *recentViews) drop(key viewKey) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.remove(key)
}

// dropRoom forgets a room that the user has lost, or that was replaced.
func (r *recentViews) dropRoom(room string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	isRoom := func(item InboxRoom) bool { return item.Room == room }
	for key, view := range r.views {
		if view.Page != nil && key.Room == room {
			r.remove(key)
		} else if view.Inbox != nil && slices.ContainsFunc(view.Inbox.Rooms, isRoom) {
			view.Inbox = new(*view.Inbox)
			view.Inbox.Rooms = slices.DeleteFunc(slices.Clone(view.Inbox.Rooms), isRoom)
			r.set(key, view)
		}
	}
}

// erase removes the text of an erased message or edit, also from the copies whose views are closed.
func (r *recentViews) erase(room string, seq uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	hasText := func(e Event) bool { return !e.Erased && (e.Seq == seq || e.Edited != nil && e.Edited.Seq == seq) }
	isLast := func(item InboxRoom) bool { return item.Room == room && item.Last != nil && hasText(*item.Last) }

	r.needsScrub = true
	for key, view := range r.views {
		if view.Page != nil && key.Room == room && slices.ContainsFunc(view.Page.Messages, hasText) {
			view.Page = new(*view.Page)
			view.Page.Messages = slices.DeleteFunc(slices.Clone(view.Page.Messages), hasText)
			r.set(key, view)
		} else if view.Inbox != nil && slices.ContainsFunc(view.Inbox.Rooms, isLast) {
			view.Inbox = new(*view.Inbox)
			view.Inbox.Rooms = slices.Clone(view.Inbox.Rooms)
			view.Inbox.Rooms[slices.IndexFunc(view.Inbox.Rooms, isLast)].Last = nil
			r.set(key, view)
		}
	}
}

// clear removes all of the account's copies. The client is closed.
func (r *recentViews) clear(ctx context.Context) error {
	r.mu.Lock()
	for key := range r.views {
		r.remove(key)
	}
	r.mu.Unlock()

	if err := r.save(ctx); err != nil || r.store == nil {
		return err
	}
	return r.store.Scrub(ctx)
}

func (r *recentViews) save(ctx context.Context) error {
	r.mu.Lock()
	keys := maps.Clone(r.unsaved)
	views := maps.Clone(r.views)
	needsScrub := r.needsScrub
	clear(r.unsaved)
	// An open view may have yet to replace its copy.
	r.needsScrub = needsScrub && len(keys) == 0
	r.mu.Unlock()
	if len(keys) == 0 {
		return nil
	}

	// All of this was decoded from JSON, so it encodes.
	values := map[string][]byte{}
	for key := range keys {
		name, _ := json.Marshal(key)
		values[string(name)] = nil
		if view, found := views[key.viewKey]; found && r.isDurable {
			values[string(name)], _ = encode(view)
		}
	}

	err := r.store.PutViews(ctx, values)
	if err == nil && needsScrub {
		err = r.store.Scrub(ctx)
	}
	if err != nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		maps.Copy(r.unsaved, keys)
		return fmt.Errorf("tigerchat: storing the recent views: %w", err)
	}
	return nil
}

// saveViews writes the recent views as they change, and a last time when the client's other goroutines have ended.
func (c *Client) saveViews() {
	for isClosed := false; !isClosed; sleep(c.ctx, savePause) {
		select {
		case <-c.recent.wake:
		case <-c.ctx.Done():
			isClosed = true
			// After this, the outbox starts no goroutine and no caller is writing to the store.
			c.outbox.quiesce()
			c.workers.Wait()
		}

		if err := c.recent.save(context.WithoutCancel(c.ctx)); err != nil {
			c.fail(err)
		}
	}
}
