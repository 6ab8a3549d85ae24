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
	is(t, errorOf(client.Subscribe(e.ctx, "r", nil)), ErrAlreadySubscribed)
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
