package tigerchat

import (
	"encoding/json"
	"fmt"
	"os"
	"testing"
)

func (e *fakeEdge) subscribed(client *Client, options SubscribeOptions) *Subscription {
	done := background(func() (*Subscription, error) { return client.Subscribe(e.ctx, "r", &options) })
	e.reply(e.expect("subscribe"), `{"epoch":"3","next":"1"}`)
	return must(done())
}

func (e *fakeEdge) events(seqs ...int) {
	for _, seq := range seqs {
		e.push(fmt.Sprintf(`"event":{"epoch":"3","seq":"%d"}`, seq))
	}
}

func (e *fakeEdge) expectEvents(s *Subscription, seqs ...uint64) {
	e.t.Helper()
	for _, seq := range seqs {
		equal(e.t, must(s.Next(e.ctx)), &Event{Epoch: 3, Seq: seq})
	}
}

func (e *fakeEdge) expectResume(seq string) {
	e.t.Helper()
	resume := e.expect("subscribe")
	equal(e.t, resume.members["since"], object{"epoch": "3", "seq": seq})
	e.reply(resume, `{"epoch":"3","next":"99"}`)
}

func TestAFullBufferLeavesTheRoomAndResumes(t *testing.T) {
	e := newFakeEdge(t)
	client := e.connected(Config{})
	s := e.subscribed(client, SubscribeOptions{Buffer: 4})
	e.events(1, 2, 3, 4, 5, 6)
	e.refuse(e.expect("unsubscribe"), ErrRateLimited)
	e.reply(e.expect("unsubscribe"), "{}")
	e.expectEvents(s, 1)
	e.sync(client)
	e.expectEvents(s, 2)
	equal(t, s.Position(), Position{Cluster: "c1", Epoch: 3, Seq: 2})
	e.expectResume("4")
	e.events(5)
	e.expectEvents(s, 3, 4, 5)
}

func TestLiveRevealsAMissingLastEvent(t *testing.T) {
	e := newFakeEdge(t)
	s := e.subscribed(e.connected(Config{}), SubscribeOptions{})
	e.events(1)
	e.push(`"live":{"seq":"2"}`)
	e.reply(e.expect("unsubscribe"), "{}")
	e.expectResume("1")
	e.events(2)
	e.expectEvents(s, 1, 2)
}

func TestAThreadMayHaveGaps(t *testing.T) {
	e := newFakeEdge(t)
	s := e.subscribed(e.connected(Config{}), SubscribeOptions{Thread: 1})
	e.events(4, 4, 9)
	e.push(`"live":{"seq":"12"}`)
	e.expectEvents(s, 4, 9)
	equal(t, must(s.Next(e.ctx)), Live{12})
	e.login("ada", "c1")
	e.expectResume("12")
}

func TestRetentionOvertakesASubscription(t *testing.T) {
	e := newFakeEdge(t)
	s := e.subscribed(e.connected(Config{}), SubscribeOptions{})
	e.push(`"resync":{"code":14001,"first":"7"}`)
	e.expectResume("6")
	e.events(7)
	equal(t, must(s.Next(e.ctx)), Discontinuity{Retention, 7})
	e.expectEvents(s, 7)
}

func TestAStoredPositionOfAnotherClusterIsADiscontinuity(t *testing.T) {
	e := newFakeEdge(t)
	old := Position{Cluster: "c0", Epoch: 3, Seq: 50}
	s := e.subscribed(e.connected(Config{}), SubscribeOptions{Since: &old, Buffer: 1})
	equal(t, s.Position(), old)
	equal(t, must(s.Next(e.ctx)), Discontinuity{Reason: Restored})
	e.events(1)
	e.expectEvents(s, 1)
}

func TestANewSubscriptionGetsNothingOfAClosedOne(t *testing.T) {
	e := newFakeEdge(t)
	client := e.connected(Config{})
	old := e.subscribed(client, SubscribeOptions{})
	old.Close()
	done := background(func() (*Subscription, error) { return client.Subscribe(e.ctx, "r", nil) })
	leave := e.expect("unsubscribe")
	e.events(1)
	e.push(`"resync":{"code":13009}`)
	e.refuse(leave, ErrNotSubscribed)
	e.reply(e.expect("subscribe"), `{"epoch":"3","next":"2"}`)
	e.events(2)
	e.expectEvents(must(done()), 2)
	is(t, errorOf(old.Next(e.ctx)), ErrClosed)
}

func TestPresenceIsReloadedAndReportedAsChanges(t *testing.T) {
	e := newFakeEdge(t)
	client := e.connected(Config{})
	s := e.subscribed(client, SubscribeOptions{Presence: PresenceCounts})
	expect := func(updates ...Update) {
		t.Helper()
		e.sync(client)
		got, want := map[Update]bool{}, map[Update]bool{}
		for _, update := range updates {
			got[must(s.Next(e.ctx))], want[update] = true, true
		}
		equal(t, got, want)
	}
	e.push(`"live":{"seq":"0"}`)
	e.reply(e.expect("presence"), `{"users":["ada","bob","eve"]}`)
	expect(Live{}, Presence{"ada", true}, Presence{"bob", true}, Presence{"eve", true})

	e.push(`"live":{"seq":"0"}`)
	e.reply(e.expect("presence"), `{"users":["ada","cy"],"more":true}`)
	second := e.expect("presence")
	equal(t, second.members["after"], "cy")
	expect(Live{}, Presence{"bob", false}, Presence{"cy", true})
	e.reply(second, `{"users":["dee"]}`)
	e.push(`"presence":{"user":"dee","present":false}`)
	expect(Presence{"eve", false})

	e.push(`"presence_count":{"users":5000,"counts_only":true}`)
	expect(PresenceCount{5000, true}, Presence{"ada", false}, Presence{"cy", false})
	e.login("ada", "c1")
	e.expectResume("0")
	e.push(`"live":{"seq":"0"}`)
	e.reply(e.expect("presence"), `{"users":["ada"]}`)
	expect(Live{}, PresenceCount{1, false}, Presence{"ada", true})
}

func TestChainVectors(t *testing.T) {
	var vectors struct {
		Chain struct {
			Tenant uint32
			Room   string
			Frames []string
		}
	}
	equal(t, json.Unmarshal(must(os.ReadFile("../conformance/vectors.json")), &vectors), nil)
	tenant, room, previous := vectors.Chain.Tenant, vectors.Chain.Room, ""
	equal(t, len(vectors.Chain.Frames) > 0, true)
	for _, text := range vectors.Chain.Frames {
		var frame struct{ Push push }
		equal(t, json.Unmarshal([]byte(text), &frame), nil)
		event := frame.Push.Event
		equal(t, event.Verify(tenant, room, previous), nil)
		is(t, event.Verify(tenant+1, room, previous), ErrChainBroken)
		is(t, event.Verify(tenant, room, event.Chain), ErrChainBroken)
		forged := *event
		forged.Body = json.RawMessage(string(event.Body) + " ")
		is(t, forged.Verify(tenant, room, previous), ErrChainBroken)
		previous = event.Chain
	}
}

func TestSubscriptionsShareARoomUntilTheLastIsClosed(t *testing.T) {
	e := newFakeEdge(t)
	client := e.connected(Config{})
	room := e.subscribed(client, SubscribeOptions{})
	thread := must(client.Subscribe(e.ctx, "r", &SubscribeOptions{Thread: 1}))
	e.events(1)
	e.push(`"event":{"epoch":"3","seq":"2","kind":1,"parent":"1","body":7}`)
	e.expectEvents(room, 1)
	must(room.Next(e.ctx)).(*Event).Body[0] = '8'
	equal(t, string(must(thread.Next(e.ctx)).(*Event).Body), "7")
	room.Close()
	e.sync(client)
	thread.Close()
	e.expect("unsubscribe")
}

func TestASlowSubscriptionNeitherStopsAnotherNorRepeatsItsEvents(t *testing.T) {
	e := newFakeEdge(t)
	client := e.connected(Config{})
	fast := e.subscribed(client, SubscribeOptions{})
	slow := must(client.Subscribe(e.ctx, "r", &SubscribeOptions{Buffer: 1}))
	e.events(1, 2, 3)
	e.expectEvents(fast, 1, 2, 3)
	e.expectEvents(slow, 1)
	e.reply(e.expect("unsubscribe"), "{}")
	e.expectResume("1")
	e.events(2)
	e.reply(e.expect("unsubscribe"), "{}")
	e.expectResume("3")
	e.events(4)
	e.expectEvents(fast, 4)
	e.expectEvents(slow, 2)
}

func TestARefusedPositionEndsOnlyItsOwnSubscription(t *testing.T) {
	e := newFakeEdge(t)
	client := e.connected(Config{})
	s := e.subscribed(client, SubscribeOptions{})
	done := background(func() (*Subscription, error) {
		return client.Subscribe(e.ctx, "r", &SubscribeOptions{Since: &Position{Seq: 50}})
	})
	e.reply(e.expect("unsubscribe"), "{}")
	e.refuse(e.expect("subscribe"), ErrPositionAhead)
	is(t, errorOf(done()), ErrPositionAhead)
	e.expectResume("0")
	e.events(1)
	e.expectEvents(s, 1)
}

func TestExpiredEntriesAreSkippedOnlyInTheRoomThatHadThem(t *testing.T) {
	for name, test := range map[string]struct {
		answer func(*fakeEdge, command)
		want   Update
	}{
		"same room": {func(e *fakeEdge, skip command) {
			e.reply(skip, `{"epoch":"3","first":"7","next":"7"}`)
		}, Discontinuity{Retention, 7}},
		"shorter successor": {func(e *fakeEdge, skip command) {
			e.refuse(skip, ErrPositionAhead)
			e.reply(e.expect("subscribe"), `{"epoch":"3","first":"1","next":"1"}`)
		}, &Event{Epoch: 3, Seq: 1}},
		"fork that loses the retention": {func(e *fakeEdge, skip command) {
			e.send(fmt.Sprintf(`{"id":%d,"error":{"code":14010,"seq":"4"}}`, skip.id))
			e.reply(e.expect("subscribe"), `{"epoch":"3","first":"1","next":"1"}`)
		}, &Event{Epoch: 3, Seq: 1}},
		"longer successor": {func(e *fakeEdge, skip command) {
			e.reply(skip, `{"epoch":"3","first":"1","next":"7"}`)
			e.reply(e.expect("unsubscribe"), "{}")
			e.expectResume("0")
		}, &Event{Epoch: 3, Seq: 1}},
	} {
		t.Run(name, func(t *testing.T) {
			e := newFakeEdge(t)
			client := e.connected(Config{})
			done := background(func() (*Subscription, error) {
				return client.Subscribe(e.ctx, "r", &SubscribeOptions{Since: &Position{}})
			})
			e.send(fmt.Sprintf(`{"id":%d,"error":{"code":14001,"seq":"7"}}`, e.expect("subscribe").id))
			skip := e.expect("subscribe")
			equal(t, skip.members["since"], object{"seq": "6"})
			test.answer(e, skip)
			e.events(1)
			equal(t, must(must(done()).Next(e.ctx)), test.want)
		})
	}
}

func TestMarkersAreListedAfterLiveAndNeverMoveBack(t *testing.T) {
	e, client := inRoom(t, withPeople, Config{})
	s := e.subscribed(client, SubscribeOptions{Markers: true})
	e.push(`"live":{"seq":"0"}`)
	e.reply(e.expect("members"), `{"members":[{"user":"ada","read":"9"}],"more":true}`)
	second := e.expect("members")
	equal(t, second.members["after"], "ada")
	e.push(`"marker":{"user":"bob","seq":"4"}`)
	e.push(`"marker":{"user":"bob","seq":"5"}`)
	e.sync(client)
	equal(t, []Update{must(s.Next(e.ctx)), must(s.Next(e.ctx))}, []Update{Live{}, Marker{"bob", 5}})
	e.reply(second, `{"members":[{"user":"bob","read":"3"},{"user":"cy","read":"2"}]}`)
	equal(t, must(s.Next(e.ctx)), Marker{"cy", 2})
	equal(t, len(s.markers.unreported), 0)
}

func TestAStoredPositionKeepsTheSummaryThatIsDue(t *testing.T) {
	e := newFakeEdge(t)
	client := e.connected(Config{})
	options := SubscribeOptions{ReactionCounts: true, Since: &Position{Epoch: 3, Seq: 5, Uncounted: 2}}
	done := background(func() (*Subscription, error) { return client.Subscribe(e.ctx, "r", &options) })
	subscribe := e.expect("subscribe")
	equal(t, fmt.Sprint(subscribe.members["counted"]), "3")
	e.reply(subscribe, `{"epoch":"3","next":"6","counted":"3"}`)

	s := must(done())
	e.events(8)
	e.expectEvents(s, 8)
	equal(t, s.Position().Uncounted, uint64(5))

	e.push(`"summary":{"seq":"9","counted":"9"}`)
	equal(t, must(s.Next(e.ctx)), Summary{Seq: 9, Counted: 9})
	equal(t, s.Position(), Position{Cluster: "c1", Epoch: 3, Seq: 9})
}
