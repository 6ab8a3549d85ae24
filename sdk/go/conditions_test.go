package tigerchat

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"
)

// Programs compare these types.
var _ = []any{map[State]bool{}, map[InboxRoom]bool{}, map[Message]bool{}, map[API]bool{}}

var withConditions = []string{FeatureConditions}

// writes calls each method that takes conditions and bypasses the outbox.
var writes = map[string]func(context.Context, API) error{
	"publish": func(ctx context.Context, a API) error {
		return a.Call(ctx, "publish", object{"room": "r", "body": 1}, nil)
	},
	"edit":          func(ctx context.Context, a API) error { return errorOf(a.Edit(ctx, "r", 1, 2)) },
	"erase":         func(ctx context.Context, a API) error { return errorOf(a.Erase(ctx, "r", 1)) },
	"react":         func(ctx context.Context, a API) error { return errorOf(a.React(ctx, "r", 1, "x")) },
	"read":          func(ctx context.Context, a API) error { return errorOf(a.MarkAllRead(ctx, "r")) },
	"room_update":   func(ctx context.Context, a API) error { return errorOf(a.UpdateRoom(ctx, "r", RoomSettings{})) },
	"room_delete":   func(ctx context.Context, a API) error { return errorOf(a.DeleteRoom(ctx, "r")) },
	"member_set":    func(ctx context.Context, a API) error { return errorOf(a.SetMember(ctx, "r", "bob", "")) },
	"member_remove": func(ctx context.Context, a API) error { return errorOf(a.RemoveMember(ctx, "r", "bob")) },
}

// write starts one of writes, and returns its command and a function that waits for its outcome.
func (e *fakeEdge) write(api API, method string) (command, func() (any, error)) {
	done := background(func() (any, error) { return nil, writes[method](e.ctx, api) })
	return e.expect(method), done
}

// exchange makes a call that gets this result, and returns its members as they were sent.
func (e *fakeEdge) exchange(client *Client, method string, members object, result string) object {
	done := background(func() (any, error) { return nil, client.Call(e.ctx, method, members, nil) })
	sent := e.expect(method)
	e.reply(sent, result)
	must(done())
	return sent.members
}

// nextEpoch returns the epoch that a new write carries.
func (e *fakeEdge) nextEpoch(client *Client, room string) any {
	return e.exchange(client, "read", object{"room": room}, "{}")["epoch"]
}

// inRoom returns a client that knows the epoch 12 of the room r.
func inRoom(t *testing.T, features []string, config Config) (*fakeEdge, *Client) {
	e := newFakeEdge(t)
	e.features = features
	client := e.connected(config)
	e.exchange(client, "room_open", object{"room": "r"}, `{"epoch":"12"}`)
	return e, client
}

func TestTheFeaturesAreThoseOfTheLatestConnection(t *testing.T) {
	e, client := inRoom(t, []string{"conditions", "future"}, Config{})
	equal(t, client.Features(), []string{"conditions", "future"})
	e.features = nil
	e.login("ada", "c1")
	e.sync(client)
	equal(t, len(client.Features()), 0)
}

func TestWritesCarryTheKnownEpochOnlyIfItIsChecked(t *testing.T) {
	for epoch, features := range map[any][]string{"12": withConditions, nil: nil} {
		t.Run(fmt.Sprint(features), func(t *testing.T) {
			e, client := inRoom(t, features, Config{})
			for method := range writes {
				sent, done := e.write(client.API, method)
				equal(t, sent.members["epoch"], epoch)
				e.reply(sent, "{}")
				must(done())
			}
			equal(t, e.exchange(client, "room_open", object{"room": "r"}, "{}")["epoch"], nil)
			must(client.Enqueue(e.ctx, "r", 1))
			equal(t, e.expect("publish").members["epoch"], epoch)
		})
	}
}

func TestEpochsAreLearnedFromRepliesAndEventsButNotFromALateReply(t *testing.T) {
	e, client := inRoom(t, withConditions, Config{})
	equal(t, e.nextEpoch(client, "@d"), nil)
	e.exchange(client, "direct_open", object{}, `{"room":"@d","epoch":"5"}`)
	equal(t, e.nextEpoch(client, "@d"), "5")
	e.exchange(client, "rooms", object{}, `{"rooms":[{"room":"e","last":null},{"room":"r","last":{"epoch":"20"}}]}`)
	equal(t, e.nextEpoch(client, "r"), "20")
	e.push(`"event":{"seq":"1","epoch":"100"}`)
	e.exchange(client, "room_info", object{"room": "r"}, `{"epoch":"20"}`)
	equal(t, e.nextEpoch(client, "r"), "100")
}

func TestOnlyTheEpochsOfRecentlySeenRoomsAreKept(t *testing.T) {
	var known epochs
	for room := range 25_000 {
		known.learn("busy", 1, 0)
		known.learn(fmt.Sprint(room), 1, 0)
	}
	equal(t, []uint64{known.get("busy"), known.get("0"), known.get("15001")}, []uint64{1, 0, 1})
}

func TestAStoredMessageKeepsItsEpochAndItsRefusalKeepsTheNewOne(t *testing.T) {
	store := new(MemoryStore)
	e, client := inRoom(t, nil, Config{Store: store})
	e.accept()
	must(client.Enqueue(e.ctx, "r", "private"))
	client.Close()

	e.features = withConditions
	client = e.connected(Config{Store: store})
	sent := e.expect("publish")
	equal(t, sent.members["epoch"], "12")
	e.push(`"event":{"seq":"1","epoch":"30"}`)
	e.refuse(sent, ErrEpochMismatch)
	is(t, errorOf(client.Recovered()[0].Wait(e.ctx)), ErrEpochMismatch)
	equal(t, e.nextEpoch(client, "r"), "30")
}

func TestARetriedCallKeepsItsEpoch(t *testing.T) {
	e, client := inRoom(t, withConditions, Config{})
	first, _ := e.write(client.API, "erase")
	e.push(`"event":{"seq":"1","epoch":"30"}`)
	e.refuse(first, ErrRateLimited)
	equal(t, e.expect("erase").members["epoch"], "12")
}

func TestAReplacedRoomFailsOneWriteAndTheNextHasNoEpoch(t *testing.T) {
	for _, code := range []Code{ErrEpochMismatch, ErrRoomDeleted, ErrRoomUnknown} {
		t.Run(code.Name(), func(t *testing.T) {
			e, client := inRoom(t, withConditions, Config{})
			pending := must(client.Enqueue(e.ctx, "r", 1))
			e.refuse(e.expect("publish"), code)
			is(t, errorOf(pending.Wait(e.ctx)), code)
			pending = must(client.Enqueue(e.ctx, "r", 2))
			sent := e.expect("publish")
			equal(t, []any{sent.members["body"], sent.members["epoch"]}, []any{2.0, nil})
			e.reply(sent, `{"epoch":"30"}`)
			must(pending.Wait(e.ctx))

			sent, done := e.write(client.API, "erase")
			equal(t, sent.members["epoch"], "30")
			e.refuse(sent, code)
			is(t, errorOf(done()), code)
			equal(t, e.nextEpoch(client, "r"), nil)
		})
	}
}

func TestADeletionForgetsTheEpochButNotThatOfTheNextRoom(t *testing.T) {
	e, client := inRoom(t, withConditions, Config{})
	e.exchange(client, "room_delete", object{"room": "r"}, `{"room":"r","epoch":"12"}`)
	equal(t, e.nextEpoch(client, "r"), nil)
	e.push(`"event":{"seq":"1","epoch":"30"}`)
	e.exchange(client, "room_delete", object{"room": "r"}, `{"room":"r","epoch":"12","duplicate":true}`)
	equal(t, e.nextEpoch(client, "r"), "30")
}

func TestASubscriptionLearnsTheEpochAndForgetsItAtADeletion(t *testing.T) {
	e, client := inRoom(t, withConditions, Config{})
	done := background(func() (*Subscription, error) { return client.Subscribe(e.ctx, "r", nil) })
	e.reply(e.expect("subscribe"), `{"epoch":"20","next":"1"}`)
	must(done())
	equal(t, e.nextEpoch(client, "r"), "20")
	e.push(`"resync":{"code":14009}`)
	e.sync(client)
	equal(t, e.nextEpoch(client, "r"), nil)
}

func TestAReplacedClusterVoidsTheKnownEpochs(t *testing.T) {
	e, client := inRoom(t, withConditions, Config{})
	e.refuse(e.accept(), ErrClusterReplaced)
	e.socket.Read(e.ctx)
	e.login("ada", "c2")
	equal(t, e.nextEpoch(client, "r"), nil)
}

func TestAnOldKeyIsNotReplacedAfterASearchInAnotherRoom(t *testing.T) {
	e, store := newFakeEdge(t), new(MemoryStore)
	store.Put(e.ctx, Message{ID: 1, Room: "r", Body: "1", Key: newKey(time.Now()), KnownEpoch: 12})
	client := e.connected(Config{Store: store})
	e.refuse(e.expect("publish"), ErrKeyTooOld)
	e.reply(e.expect("history"), `{"epoch":"30","first":"1","head":"0","messages":[]}`)
	is(t, errorOf(client.Recovered()[0].Wait(e.ctx)), ErrKeyTooOld)
}

func TestExplicitConditionsReplaceTheKnownEpoch(t *testing.T) {
	e, client := inRoom(t, withConditions, Config{})
	sent, done := e.write(client.If(Conditions{Epoch: new(uint64(7)), ExpectSeq: new(uint64(0))}), "erase")
	equal(t, []any{sent.members["epoch"], sent.members["expect_seq"]}, []any{"7", "0"})
	e.refuse(sent, ErrEpochMismatch)
	is(t, errorOf(done()), ErrEpochMismatch)
	equal(t, e.nextEpoch(client, "r"), "12")
	must(client.Enqueue(e.ctx, "r", 1, ExpectEpoch(7)))
	equal(t, e.expect("publish").members["epoch"], "7")
}

func TestAConditionThatTheServerWouldIgnoreIsRefused(t *testing.T) {
	e, client := inRoom(t, nil, Config{})
	for method, write := range writes {
		is(t, write(e.ctx, client.If(Conditions{Epoch: new(uint64(12))})), ErrUnsupported)
		if method != "publish" {
			is(t, write(e.ctx, client.If(Conditions{ExpectSeq: new(uint64(0))})), ErrUnsupported)
		}
	}
	is(t, errorOf(client.Publish(e.ctx, "r", 1, ExpectEpoch(12))), ErrUnsupported)
	e.sync(client)
}

func TestAConditionThatTheMethodDoesNotTakeIsRefused(t *testing.T) {
	e, client := inRoom(t, withConditions, Config{})
	api := client.If(Conditions{ExpectSeq: new(uint64(1))})
	is(t, errorOf(api.MarkAllRead(e.ctx, "r")), ErrUnsupported)
	is(t, errorOf(api.OpenRoom(e.ctx, "r")), ErrUnsupported)
}

func TestAWriteThatTheShardCannotCheckMakesTheClientReadTheFeaturesAgain(t *testing.T) {
	for method, start := range map[string]func(*fakeEdge, *Client){
		"publish":     func(e *fakeEdge, client *Client) { must(client.Enqueue(e.ctx, "r", 1)) },
		"room_delete": func(e *fakeEdge, client *Client) { go client.DeleteRoom(e.ctx, "r") },
	} {
		t.Run(method, func(t *testing.T) {
			e, client := inRoom(t, withConditions, Config{})
			start(e, client)
			first := e.expect(method)
			e.refuse(first, ErrUpgradePending)
			if _, frame, err := e.socket.Read(e.ctx); err == nil {
				t.Fatalf("the client stayed, and sent %s", frame)
			}
			e.features = nil
			e.login("ada", "c1")
			again := e.expect(method)
			equal(t, []any{again.members["key"], again.members["epoch"]}, []any{first.members["key"], nil})
		})
	}
}

func TestADeletionIsRepeatedUnderItsKey(t *testing.T) {
	e, client := inRoom(t, withConditions, Config{})
	done := background(func() (Room, error) { return client.DeleteRoom(e.ctx, "r") })
	first := e.expect("room_delete")
	e.login("ada", "c1")
	again := e.expect("room_delete")
	e.reply(again, `{"duplicate":true}`)
	equal(t, []any{again.members, len(first.members["key"].(string)), must(done()).Duplicate}, []any{first.members, 32, true})
}

func TestARevocationIsRepeatedUnderItsKey(t *testing.T) {
	e, client := inRoom(t, withConditions, Config{})
	done := background(func() (Revocation, error) { return client.RevokeUser(e.ctx, "bob") })
	first := e.expect("revoke")
	e.login("ada", "c1")
	again := e.expect("revoke")
	e.reply(again, `{"duplicate":true}`)
	equal(t, []any{again.members, len(first.members["key"].(string)), must(done()).Duplicate}, []any{first.members, 32, true})
}

func TestADeletionIsNotRepeatedIfEitherEdgeIgnoresKeys(t *testing.T) {
	for name, features := range map[string][2][]string{"first": {nil, withConditions}, "next": {withConditions, nil}} {
		t.Run(name, func(t *testing.T) {
			e, client := inRoom(t, features[0], Config{})
			_, done := e.write(client.API, "room_delete")
			e.features = features[1]
			e.login("ada", "c1")
			is(t, errorOf(done()), ErrOutcomeUnknown)
			e.sync(client)
		})
	}
}

func TestAddingAMemberNamesNoRole(t *testing.T) {
	e, client := inRoom(t, nil, Config{})
	sent, _ := e.write(client.API, "member_set")
	equal(t, sent.members, object{"room": "r", "user": "bob", "key": sent.members["key"]})
}

func TestTheInboxHasTheUsersOfADirectRoom(t *testing.T) {
	e, client := inRoom(t, nil, Config{})
	done := background(func() (InboxPage, error) { return client.Inbox(e.ctx, InboxQuery{}) })
	e.reply(e.expect("rooms"), `{"rooms":[{"kind":"direct","users":["ada","bob"]}]}`)
	equal(t, *must(done()).Rooms[0].Users, []string{"ada", "bob"})
}

func TestEmojiAreComparedWithoutVariationSelectorsAndWithSkinTones(t *testing.T) {
	equal(t, []string{EmojiKey("\u2764\uFE0F"), EmojiKey("\u2764\uFE0E"), EmojiKey("👍🏽")}, []string{"\u2764", "\u2764", "👍🏽"})
}

// scriptedAdmin returns an Admin whose edge gives these answers in turn, and its requests. The empty one is a 502.
func scriptedAdmin(t *testing.T, answers ...string) (*Admin, chan object) {
	requests, script := make(chan object, 4*adminAttemptsMax), make(chan string, len(answers))
	for _, answer := range answers {
		script <- answer
	}
	close(script)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var frame object
		json.NewDecoder(r.Body).Decode(&frame)
		requests <- frame
		answer := <-script
		if answer == "" {
			w.WriteHeader(http.StatusBadGateway)
		}
		fmt.Fprint(w, answer)
	}))
	t.Cleanup(server.Close)
	return must(NewAdmin(AdminConfig{Edges: []string{server.URL}, Token: StaticToken("token")})), requests
}

func TestAnAdminsConditionIsRefusedUnlessTheEdgeListsTheFeature(t *testing.T) {
	admin, requests := scriptedAdmin(t, `{"status":{}}`)
	is(t, errorOf(admin.Publish(t.Context(), "r", 1, ExpectEpoch(12))), ErrUnsupported)
	equal(t, len(requests), 1)
}

func TestAnAdminRepeatsADeletionOnlyOnAnEdgeThatListsTheFeature(t *testing.T) {
	const status = `{"status":{"features":["conditions"]}}`
	admin, requests := scriptedAdmin(t, "", status, "", status, `{"room_delete":{"duplicate":true}}`, status, "", `{"status":{}}`)
	is(t, errorOf(admin.DeleteRoom(t.Context(), "r")), ErrOutcomeUnknown)
	api := admin.If(Conditions{Epoch: new(uint64(12))})
	equal(t, must(api.DeleteRoom(t.Context(), "r")).Duplicate, true)
	is(t, errorOf(api.DeleteRoom(t.Context(), "r")), ErrOutcomeUnknown)
	equal(t, len(requests), 8)
	first := []object{<-requests, <-requests, <-requests, <-requests, <-requests}
	equal(t, first[4], first[2])
}
