package tigerchat

import (
	"cmp"
	"context"
	"errors"
	"iter"
)

const membersPageMax = 1000

// roomFollower is a view that reads its state again whenever the room's settings or members change.
type roomFollower struct {
	client *Client
	room   string
	view   view
	// subscription is nil before the first. The client's lock guards it.
	subscription *Subscription
}

func (f *roomFollower) register(isOpen bool) {
	if isOpen {
		f.client.roomViews[f] = true
	} else {
		delete(f.client.roomViews, f)
	}
}

// followWith subscribes at the head, until the connection is replaced. read returns how recent its result is.
func (f *roomFollower) followWith(ctx context.Context, read func(context.Context) (Commit, error)) error {
	conn, err := f.client.connection(ctx)
	if err != nil {
		return err
	}
	options := SubscribeOptions{ReactionCounts: true, Background: true}
	s := &Subscription{client: f.client, room: f.room, options: options, viewOn: conn}
	if _, err := f.client.open(ctx, s); err != nil {
		return err
	}
	defer s.Close()

	f.client.mu.Lock()
	f.subscription = s
	f.client.mu.Unlock()

	asOf, err := read(ctx)
	for err == nil {
		f.view.pauses = backoff{}
		var update Update
		if update, err = s.Next(ctx); changesRoom(update, asOf) {
			asOf, err = read(ctx)
		}
	}
	return err
}

func changesRoom(update Update, asOf Commit) bool {
	switch update := update.(type) {
	case *Event:
		isNewer := update.Shard != asOf.Shard || update.Op > asOf.Op
		return isNewer && (update.isNotice() || update.Kind == KindErasure)
	case Summary:
		return update.MembersChanged
	case Discontinuity, nudge:
		return true
	}
	return false
}

// RoomSnapshot is the state of a [RoomView].
type RoomSnapshot struct {
	Status ViewStatus
	Err    error
	// Info is set while the view is ready. Its settings and the user's role are live, but its positions and counts are not.
	Info RoomInfo
}

// RoomView is a room's live settings. It is safe for concurrent use.
type RoomView struct {
	roomFollower
	info RoomInfo
}

// RoomView starts a view, also while offline. Call [RoomView.Close] when done.
func (c *Client) RoomView(room string) (*RoomView, error) {
	r := &RoomView{roomFollower: roomFollower{client: c, room: room}}
	if err := r.view.start(c, r); err != nil {
		return nil, err
	}
	return r, nil
}

// Snapshot returns the current state.
func (r *RoomView) Snapshot() (snapshot RoomSnapshot) {
	r.view.locked(func() { snapshot = r.snapshot() })
	return snapshot
}

// Snapshots yields the current state and then each change, until the view or ctx ends. A slow reader skips to the latest.
func (r *RoomView) Snapshots(ctx context.Context) iter.Seq[RoomSnapshot] {
	return snapshots(ctx, &r.view, r.snapshot)
}

// Close stops the view. The error is always nil.
func (r *RoomView) Close() error { return r.view.close() }

func (r *RoomView) snapshot() RoomSnapshot { return RoomSnapshot{r.view.status, r.view.err, r.info} }

func (r *RoomView) clear() { r.info = RoomInfo{} }

func (r *RoomView) follow(ctx context.Context) error { return r.followWith(ctx, r.read) }

func (r *RoomView) read(ctx context.Context) (Commit, error) {
	info, err := r.client.RoomInfo(ctx, r.room)
	if err != nil {
		return Commit{}, err
	}

	r.view.change(func() {
		r.info = info
		r.view.setStatus(ViewReady, nil)
	})
	return info.Commit, nil
}

// MembersOptions configure a [MembersView].
type MembersOptions struct {
	// PageSize is how many members are loaded at first, and added by LoadMore. The default is 100.
	PageSize int
}

// MembersSnapshot is the state of a [MembersView]. Snapshots share Members, so do not change it.
type MembersSnapshot struct {
	Status ViewStatus
	Err    error
	// Members are in the order of their names. Their read markers are not live.
	Members []Member
	// Count includes the members that are not loaded.
	Count   int
	HasMore bool
}

// MembersView is the live list of a room's members. It is safe for concurrent use.
type MembersView struct {
	roomFollower
	pageSize int
	// size is the number of members to read.
	size int
	list MemberPage
}

// MembersView starts a view, also while offline. options may be nil. Call [MembersView.Close] when done.
func (c *Client) MembersView(room string, options *MembersOptions) (*MembersView, error) {
	size := cmp.Or(cmp.Or(options, &MembersOptions{}).PageSize, 100)
	if size < 0 {
		return nil, errors.New("tigerchat: PageSize must not be negative")
	}

	m := &MembersView{roomFollower: roomFollower{client: c, room: room}, pageSize: size, size: size}
	if err := m.view.start(c, m); err != nil {
		return nil, err
	}
	return m, nil
}

// Snapshot returns the current state.
func (m *MembersView) Snapshot() (snapshot MembersSnapshot) {
	m.view.locked(func() { snapshot = m.snapshot() })
	return snapshot
}

// Snapshots yields the current state and then each change, until the view or ctx ends. A slow reader skips to the latest.
func (m *MembersView) Snapshots(ctx context.Context) iter.Seq[MembersSnapshot] {
	return snapshots(ctx, &m.view, m.snapshot)
}

// LoadMore extends the list by a page, as soon as there is a connection.
func (m *MembersView) LoadMore() {
	m.view.locked(func() { m.size = max(m.size, len(m.list.Members)+m.pageSize) })

	m.client.mu.Lock()
	defer m.client.mu.Unlock()
	m.subscription.nudge()
}

// Close stops the view. The error is always nil.
func (m *MembersView) Close() error { return m.view.close() }

func (m *MembersView) snapshot() MembersSnapshot {
	return MembersSnapshot{m.view.status, m.view.err, m.list.Members, m.list.Count, m.list.More}
}

func (m *MembersView) clear() { m.list = MemberPage{} }

func (m *MembersView) follow(ctx context.Context) error { return m.followWith(ctx, m.read) }

func (m *MembersView) read(ctx context.Context) (Commit, error) {
	var size int
	m.view.locked(func() { size = m.size })

	list := MemberPage{More: true}
	for list.More && len(list.Members) < size {
		query := UserQuery{Limit: min(size-len(list.Members), membersPageMax)}
		if len(list.Members) > 0 {
			query.After = list.Members[len(list.Members)-1].User
		}
		page, err := m.client.Members(ctx, m.room, query)
		if err != nil {
			return Commit{}, err
		}

		// The list is only as recent as its first page.
		page.Commit = cmp.Or(list.Commit, page.Commit)
		page.More = page.More && len(page.Members) > 0
		page.Members = append(list.Members, page.Members...)
		list = page
	}

	m.view.change(func() {
		m.list = list
		m.view.setStatus(ViewReady, nil)
	})
	return list.Commit, nil
}
