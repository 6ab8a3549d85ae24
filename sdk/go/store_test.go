package tigerchat

import (
	"fmt"
	"testing"
	"time"
)

func TestOnlyReportedFailuresAreDropped(t *testing.T) {
	e := newFakeEdge(t)
	store := new(MemoryStore)
	store.Put(e.ctx, Message{ID: 1, Room: "r", Body: "1"})
	client := e.connected(Config{Store: store})
	e.refuse(e.expect("publish"), ErrNotMember)

	for range reportedMax + 1 {
		pending := must(client.Enqueue(e.ctx, "r", 2))
		e.refuse(e.expect("publish"), ErrNotMember)
		is(t, errorOf(pending.Wait(e.ctx)), ErrNotMember)
	}
	client.Close()

	failed := e.start(Config{Store: store, User: "ada"}).Failed()
	equal(t, len(failed), reportedMax+1)
	equal(t, []uint64{failed[0].Message.ID, failed[1].Message.ID}, []uint64{1, 3})
}

func TestTheRetryOfAMessageInDoubtKeepsItsKey(t *testing.T) {
	e := newFakeEdge(t)
	store := new(MemoryStore)
	key := newKey(time.Now())
	store.Put(e.ctx, Message{ID: 1, Room: "r", Body: "1", Key: key})
	client := e.connected(Config{Store: store, OutboxLimit: 1})
	e.refuse(e.expect("publish"), ErrNotMember)
	equal(t, client.Flush(e.ctx), nil)
	is(t, errorOf(client.Enqueue(e.ctx, "r", 2)), ErrOutboxFull)

	must(client.Retry(e.ctx, 1))
	equal(t, e.expect("publish").members["key"], key)
}

func TestAnInterruptedRetryLeavesOneMessage(t *testing.T) {
	store := new(MemoryStore)
	retry := Message{ID: 2, Body: "1", Replaces: 1}
	store.Put(t.Context(), storedEntry{Message: Message{ID: 1, Body: "1"}, Failure: ErrNotMember.asError()}.wrap())
	store.Put(t.Context(), retry)

	equal(t, must(loadEntries(t.Context(), store)), []storedEntry{{Message: retry}})
	equal(t, must(store.Load(t.Context())), []Message{retry})
}

func TestAnEarlierSDKFindsNothingToSendInNewKindsOfEntries(t *testing.T) {
	for _, entry := range []storedEntry{
		{Message: Message{Body: "1"}, Failure: ErrNotMember.asError()},
		{Message: Message{Body: "1", Method: MethodEdit, Target: 2}},
		{Message: Message{Read: 3, Parent: 2}},
	} {
		stored := entry.wrap()
		equal(t, stored, Message{Wrapped: stored.Wrapped})
	}
}

func TestTheSameNameInAnotherTenantSendsNothing(t *testing.T) {
	e := newFakeEdge(t)
	e.tenant = 2
	store := new(MemoryStore)
	named := e.start(Config{Store: store, User: "ada"})
	pending := must(named.Enqueue(e.ctx, "r", 1))
	e.login("ada", "c1")
	is(t, errorOf(pending.Wait(e.ctx)), ErrUserChanged)
	named.Close()

	unnamed := e.connected(Config{Store: store})
	equal(t, unnamed.Flush(e.ctx), nil)
	e.sync(unnamed)
	equal(t, unnamed.Logout(e.ctx), nil)
	equal(t, len(must(store.Load(e.ctx))), 1)
}

func TestALogoutDoesNotGuessTheUser(t *testing.T) {
	e := newFakeEdge(t)
	store := new(MemoryStore)
	store.Put(e.ctx, Message{ID: 1, Room: "r", Body: "1", User: "ada"})

	equal(t, e.start(Config{Store: store}).Logout(e.ctx) != nil, true)
	equal(t, len(must(store.Load(e.ctx))), 1)
}

func TestTheLeastRecentTimelineIsForgotten(t *testing.T) {
	recent := must(loadRecentViews(t.Context(), Config{RecentViews: 2}))
	for _, room := range []string{"a", "b", "a", "c"} {
		recent.put(viewKey{Kind: timelineKind, Room: room}, recentView{Page: &HistoryPage{}})
	}

	equal(t, len(recent.views), 2)
	equal(t, recent.get(viewKey{Kind: timelineKind, Room: "b"}), recentView{})
}

func TestAnErasureReachesTheCopyOfAClosedTimeline(t *testing.T) {
	e := newFakeEdge(t)
	client := e.connected(Config{})
	e.timeline(client).Close()
	e.push(fmt.Sprintf(`"event":{"epoch":"3","seq":"10","kind":%d,"body":{"erased":"4"}}`, KindErasure))
	e.reply(e.expect("unsubscribe"), "{}")
	e.sync(client)

	snapshot := must(client.Timeline("r", nil)).Snapshot()
	equal(t, []any{snapshot.Cached, ids(snapshot.Messages)}, []any{true, "[3:5]"})
}

func TestOwnErasuresReachTheCopyOfAClosedTimeline(t *testing.T) {
	e := newFakeEdge(t)
	client := e.connected(Config{})
	e.timeline(client).Close()
	e.reply(e.expect("unsubscribe"), "{}")

	direct := background(func() (Receipt, error) { return client.Erase(e.ctx, "r", 4) })
	e.reply(e.expect("erase"), "{}")
	must(direct())
	queued := must(client.EnqueueErase(e.ctx, "r", 5))
	e.reply(e.expect("erase"), "{}")
	must(queued.Wait(e.ctx))

	snapshot := must(client.Timeline("r", nil)).Snapshot()
	equal(t, []any{snapshot.Cached, ids(snapshot.Messages)}, []any{true, "[]"})
}

func TestTheFirstLoginClaimsTheMessagesThatStillWait(t *testing.T) {
	e := newFakeEdge(t)
	store := new(MemoryStore)
	ada := e.start(Config{Store: store})
	must(ada.Enqueue(e.ctx, "r", "in flight"))
	must(ada.Enqueue(e.ctx, "r", "waiting"))
	e.login("ada", "c1")
	e.expect("publish")
	ada.Close()

	equal(t, len(e.start(Config{Store: store, User: "bob"}).Recovered()), 0)
	equal(t, len(must(store.Load(e.ctx))), 2)
}
