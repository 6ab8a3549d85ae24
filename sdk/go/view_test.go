package tigerchat

import (
	"fmt"
	"iter"
	"testing"
)

func pageOf(first, last, head uint64) HistoryPage {
	page := HistoryPage{Epoch: 3, First: 1, Head: head, Older: first > 1, Newer: last < head}
	for seq := first; seq <= last; seq++ {
		page.Messages = append(page.Messages, Event{Epoch: 3, Seq: seq, Kind: KindMessage, Author: "bob"})
	}
	return page
}

func stateOf(limit int, page HistoryPage) *timelineState {
	s := &timelineState{limit: limit, user: "ada"}
	s.reset(page)
	return s
}

func ids(messages []*TimelineMessage) string {
	var all []string
	for _, message := range messages {
		all = append(all, message.ID)
	}
	return fmt.Sprint(all)
}

func reaction(seq, parent uint64, emoji string) *Event {
	return &Event{Seq: seq, Kind: KindReaction, Parent: parent, Author: "ada", Body: must(encode(object{"emoji": emoji}))}
}

func TestTheWindowIsBoundedAtBothEnds(t *testing.T) {
	s := stateOf(2, pageOf(1, 2, 2))
	s.apply(&Event{Epoch: 3, Seq: 3, Kind: KindMessage})
	equal(t, fmt.Sprint(ids(s.messages()), s.more), "[3:2 3:3][true false]")
	s.extend(older, pageOf(1, 1, 3))
	s.apply(&Event{Epoch: 3, Seq: 4, Kind: KindMessage})
	equal(t, fmt.Sprint(ids(s.messages()), s.more), "[3:1 3:2][false true]")
}

func TestAPageDecidesOnTheFirstUnreadReplyOfAnEarlierThread(t *testing.T) {
	page := pageOf(1, 2, 3)
	page.Messages[0].Replies = 1
	s := stateOf(9, page)
	s.features = []string{FeatureAttention, FeatureContent}
	s.role = RoleMember

	equal(t, s.apply(&Event{Epoch: 3, Seq: 4, Kind: KindMessage, Author: "bob", Parent: 1}), stale{message: 1})
	equal(t, s.messages()[0].UnreadReplies, 0)

	equal(t, s.apply(&Event{Epoch: 3, Seq: 5, Kind: KindMessage, Author: "bob", Parent: 2}), stale{})
	equal(t, s.messages()[1].UnreadReplies, 1)
}

func TestRetentionLeavesTheLateMessagesInAndBeforeTheWindow(t *testing.T) {
	late, local := Event{Epoch: 3, Seq: 7, Origin: &Origin{ID: "1"}}, Event{Epoch: 3, Seq: 2, Origin: &Origin{ID: "2"}}
	s := stateOf(9, HistoryPage{Epoch: 3, First: 1, Head: 9, Older: true, Messages: []Event{late, local}})
	s.expire(3)
	equal(t, fmt.Sprint(ids(s.messages()), s.more), "[3:7][true false]")
	s.expire(8)
	equal(t, s.needsReload(), true)
}

func TestAnEntryChangesNeitherANewerPageNorAnEarlierSnapshot(t *testing.T) {
	s := stateOf(9, pageOf(1, 2, 3))
	s.apply(reaction(3, 1, "in the page"))
	s.apply(reaction(4, 1, "\u2764"))
	before := s.messages()
	s.apply(reaction(5, 1, "\u2764\uFE0F"))
	equal(t, before[0].Reactions, []Reaction{{"\u2764", 1, true}})
	equal(t, s.messages()[0].Reactions, []Reaction{{"\u2764", 2, true}})
	equal(t, s.messages()[1] == before[1], true)
}

func TestAFullListOfReactionsIsReadAgain(t *testing.T) {
	s := stateOf(9, pageOf(1, 1, 1))
	for at := range uint64(reactionsListed) {
		equal(t, s.apply(reaction(at+2, 1, fmt.Sprint(at))), stale{})
	}
	equal(t, s.apply(reaction(99, 1, "x")), stale{message: 1})
}

func TestAMessageKeepsItsIDWhicheverOfReplyAndEntryIsFirst(t *testing.T) {
	for first := range 2 {
		s, message := stateOf(9, pageOf(1, 0, 0)), Message{ID: 7, Key: "k"}
		s.onOutbox(outboxChange{message: message, status: MessagePending, isNew: true})
		steps := []func(){
			func() {
				s.onOutbox(outboxChange{message: message, status: MessageSent, receipt: Receipt{Epoch: 3, Seq: 1}})
			},
			func() { s.apply(&Event{Epoch: 3, Seq: 1, Kind: KindMessage, Author: "ada", Key: "k"}) },
		}
		for _, at := range []int{first, 1 - first} {
			steps[at]()
			equal(t, []any{ids(s.messages()), s.messages()[0].Status}, []any{"[outbox:7]", MessageSent})
		}
	}
}

func TestTextIsEmptyUnlessTheBodyHasAString(t *testing.T) {
	for body, text := range map[string]string{`"<b>"`: "<b>", `{"text":"a"}`: "a", `{"text":{}}`: "", `{"Text":"a"}`: "", "[]": "", "": ""} {
		equal(t, (&TimelineMessage{Body: []byte(body)}).Text(), text)
	}
}

func (e *fakeEdge) expectTimeline(timeline *Timeline, status ViewStatus, want string) {
	e.t.Helper()
	for snapshot := range timeline.Snapshots(e.ctx) {
		if snapshot.Status == status && ids(snapshot.Messages) == want {
			return
		}
	}
	e.t.Fatalf("got %+v, want %s %s", timeline.Snapshot(), status, want)
}

// timeline returns one whose newest page has no message, and which has therefore read on to the messages 4 and 5.
func (e *fakeEdge) timeline(client *Client) *Timeline {
	timeline := must(client.Timeline("r", nil))
	e.reply(e.expect("history"), `{"epoch":"3","head":"9","from":"6","older":true}`)
	second := e.expect("history")
	equal(e.t, second.members["before"], "6")
	e.reply(second, string(must(encode(pageOf(4, 5, 9)))))
	e.expectResume("9")
	e.expectTimeline(timeline, ViewReady, "[3:4 3:5]")
	return timeline
}

func TestExpiredMessagesLeaveATimelineAtAReconnect(t *testing.T) {
	e := newFakeEdge(t)
	timeline := e.timeline(e.connected(Config{}))
	e.login("ada", "c1")
	e.reply(e.expect("history"), `{"epoch":"3","first":"5"}`)
	e.expectResume("9")
	e.expectTimeline(timeline, ViewReady, "[3:5]")
}

func TestAnExpiredPageIsTheEndOfATimeline(t *testing.T) {
	e := newFakeEdge(t)
	timeline := e.timeline(e.connected(Config{}))
	done := background(func() (any, error) { return nil, timeline.LoadOlder(e.ctx) })
	e.refuse(e.expect("history"), ErrPositionGone)
	e.reply(e.expect("history"), `{"epoch":"3","first":"5"}`)
	must(done())
	equal(t, []any{ids(timeline.Snapshot().Messages), timeline.Snapshot().HasOlder}, []any{"[3:5]", false})
}

func TestATimelineStartsAgainInAnotherCluster(t *testing.T) {
	e := newFakeEdge(t)
	timeline := e.timeline(e.connected(Config{}))
	e.login("ada", "c2")
	e.expectTimeline(timeline, ViewLoading, "[]")
	equal(t, e.expect("history").members["current"], true)
}

func TestATimelineMarksEachMessageOnce(t *testing.T) {
	e, client := inRoom(t, withConditions, Config{})
	timeline := e.timeline(client)
	equal(t, []error{timeline.MarkRead(e.ctx), timeline.MarkRead(e.ctx)}, []error{nil, nil})
	sent := e.expect("read")
	equal(t, sent.members, object{"cluster": "c1", "room": "r", "seq": "5", "epoch": "3"})
	e.reply(sent, "{}")
	equal(t, client.Flush(e.ctx), nil)
}

func TestViewsEndWithTheirClient(t *testing.T) {
	e := newFakeEdge(t)
	client := e.connected(Config{})
	timeline, inbox := e.timeline(client), must(client.InboxView(nil))
	client.Close()
	for _, err := range []error{
		timeline.Snapshot().Err, inbox.Snapshot().Err, timeline.LoadOlder(e.ctx), errorOf(timeline.Send(e.ctx, 1)),
		errorOf(client.Timeline("r", nil)),
	} {
		is(t, err, ErrClosed)
	}
	equal(t, len(client.timelines)+len(client.inboxes)+len(client.subscriptions)+len(client.outbox.watchers), 0)
}

func TestTheInboxKeepsNewerPushesAndTheRoomsOfASilentShard(t *testing.T) {
	l := inboxList{size: 9}
	a, b := InboxRoom{Room: "a", Time: 2, Unread: 1}, InboxRoom{Room: "b", Time: 1, Unread: 2}
	l.beginListing()
	l.apply(InboxChange{Room: "a", Unread: 5})
	l.endListing([]InboxPage{{Rooms: []InboxRoom{a, b}, Unread: 3}})
	equal(t, []any{l.rooms[0].Unread, l.unread, l.isStale}, []any{5, 7, true})
	l.beginListing()
	l.endListing([]InboxPage{{Rooms: []InboxRoom{b}, Unread: 2, Partial: true}})
	equal(t, []any{len(l.rooms), l.unread, l.isStale}, []any{2, 7, true})
}

func TestAListingIsRepeatedIfItsPagesHaveDifferentTotals(t *testing.T) {
	var stale []bool
	for _, first := range []InboxPage{{Unread: 1}, {Unread: 2}, {Unread: 1, Mentions: 1}} {
		l := inboxList{size: 9}
		l.endListing([]InboxPage{first, {Unread: 1}})
		stale = append(stale, l.isStale)
	}
	equal(t, stale, []bool{false, true, true})
}

func TestAHiddenRoomHasNoLastMessage(t *testing.T) {
	l := inboxList{size: 9, isHidden: true}
	l.endListing([]InboxPage{{Rooms: []InboxRoom{{Room: "a", Last: &Event{}}}}})
	equal(t, l.rooms, []InboxRoom{{Room: "a"}})
}

func TestALastMessageIsMarkedWhileItsAuthorIsBlocked(t *testing.T) {
	i := InboxView{blocked: map[string]bool{"eve": true}}
	i.list.rooms = []InboxRoom{{Last: &Event{Author: "eve"}}, {}}
	before := i.Snapshot().Rooms
	i.blocked = nil
	equal(t, []bool{before[0].LastBlocked, before[1].LastBlocked, i.Snapshot().Rooms[0].LastBlocked}, []bool{true, false, false})
}

func TestASilencedRoomCountsInNoTotal(t *testing.T) {
	l := inboxList{rooms: []InboxRoom{{Room: "a", Unread: 2, Mentions: 1}}, unread: 12, mentions: 11}
	for _, unread := range []int{2, 3} {
		l.apply(InboxChange{Room: "a", Unread: unread, Mentions: 1, Silenced: true})
		equal(t, []int{l.rooms[0].Unread, l.unread, l.mentions}, []int{unread, 10, 10})
	}
}

func TestABadgeThatWasClearedOfflineIsReported(t *testing.T) {
	for answer, want := range map[string]InboxChange{
		`"room_info":{"role":"member","head":"2","read":"2"}`:    {Room: "r", Head: 2, Standing: Standing{Role: RoleMember, Read: 2}},
		`"room_info":{"role":"member","unread":1,"hidden":true}`: {Room: "r", Removed: true, Hidden: true},
		`"room_info":{"role":"none"}`:                            {Room: "r", Removed: true},
		`"error":{"code":13009}`:                                 {Room: "r", Removed: true},
	} {
		t.Run(answer, func(t *testing.T) {
			e := newFakeEdge(t)
			next, stop := iter.Pull(e.connected(Config{}).InboxChanges(e.ctx))
			defer stop()
			e.push(`"room_changed":{"unread":1}`)
			next()
			e.login("ada", "c1")
			e.refuse(e.expect("room_info"), ErrBehind)
			e.send(fmt.Sprintf(`{"id":%d,%s}`, e.expect("room_info").id, answer))
			got, _ := next()
			equal(t, got, want)
		})
	}
}

// BenchmarkTimeline applies one entry to 10,000 messages, and takes a snapshot.
func BenchmarkTimeline(b *testing.B) {
	s := stateOf(10_000, pageOf(1, 10_000, 10_000))
	for seq := uint64(10_001); b.Loop(); seq++ {
		s.apply(&Event{Epoch: 3, Seq: seq, Kind: KindMessage, Parent: seq - 5000, ThreadSeq: 1})
		s.messages()
	}
}
