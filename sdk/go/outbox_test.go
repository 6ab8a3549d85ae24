package tigerchat

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
)

var errDisk = errors.New("the disk is full")

type failingStore struct {
	MemoryStore
	fails atomic.Bool
}

func (s *failingStore) Put(ctx context.Context, message Message) error {
	if s.fails.Load() {
		return errDisk
	}
	return s.MemoryStore.Put(ctx, message)
}

func TestTheKeyIsStoredBeforeItIsSentAndSurvivesTheClient(t *testing.T) {
	e, store := newFakeEdge(t), new(MemoryStore)
	client := e.start(Config{Store: store})
	pending := must(client.Enqueue(e.ctx, "r", "<a>", ReplyTo(3), ExpectSeq(0)))
	equal(t, pending.Message().Key, "")
	e.login("ada", "c1")
	sent := e.expect("publish")
	key := must(store.Load(e.ctx))[0].Key
	equal(t, sent.members, object{"cluster": "c1", "room": "r", "body": "<a>", "key": key, "parent": "3", "expect_seq": "0"})
	client.Close()
	is(t, errorOf(pending.Wait(e.ctx)), ErrClosed)
	is(t, errorOf(client.Enqueue(e.ctx, "r", 1)), ErrClosed)

	client = e.connected(Config{Store: store})
	again := e.expect("publish")
	equal(t, again.members, sent.members)
	e.reply(again, `{"seq":"4"}`)
	equal(t, must(client.Recovered()[0].Wait(e.ctx)).Seq, uint64(4))
	equal(t, client.Flush(e.ctx), nil)
	equal(t, len(must(store.Load(e.ctx))), 0)
}

func TestEnqueueRefusesWhatItCannotKeep(t *testing.T) {
	e, store := newFakeEdge(t), new(failingStore)
	client := e.start(Config{Store: store, OutboxLimit: 1})
	is(t, errorOf(client.Enqueue(e.ctx, "r", json.RawMessage("\"\xff\""))), ErrBodyUnfit)
	_, isUnsupported := errors.AsType[*json.UnsupportedTypeError](errorOf(client.Enqueue(e.ctx, "r", func() {})))
	equal(t, isUnsupported, true)
	store.fails.Store(true)
	is(t, errorOf(client.Enqueue(e.ctx, "r", 1)), errDisk)
	store.fails.Store(false)
	must(client.Enqueue(e.ctx, "r", 2))
	is(t, errorOf(client.Enqueue(e.ctx, "r", 3)), ErrOutboxFull)
}

func TestAFailingStoreClosesTheClientAndKeepsTheMessage(t *testing.T) {
	e, store := newFakeEdge(t), new(failingStore)
	client := e.start(Config{Store: store})
	pending := must(client.Enqueue(e.ctx, "r", 1))
	store.fails.Store(true)
	e.login("ada", "c1")
	is(t, errorOf(pending.Wait(e.ctx)), errDisk)
	equal(t, must(store.Load(e.ctx)), []Message{{ID: 1, Room: "r", Body: "1"}})
}

func TestAPipelineKeepsTheEdgesLimitAndResendsInOrder(t *testing.T) {
	e := newFakeEdge(t)
	client := e.connected(Config{Pipeline: 100})
	for body := range 10 {
		must(client.Enqueue(e.ctx, "r", body))
	}
	// Of the 8 commands in flight, 2 are kept for calls.
	var keys []any
	for range 6 {
		keys = append(keys, e.expect("publish").members["key"])
	}
	e.sync(client)
	e.login("ada", "c1")
	for body := range 10 {
		sent := e.expect("publish")
		equal(t, sent.members["body"], float64(body))
		if body < len(keys) {
			equal(t, sent.members["key"], keys[body])
		}
		e.reply(sent, "{}")
	}
	equal(t, client.Flush(e.ctx), nil)
}

func TestAWaitingRoomDoesNotHoldUpAnother(t *testing.T) {
	e := newFakeEdge(t)
	client := e.connected(Config{})
	must(client.Enqueue(e.ctx, "slow", 1))
	must(client.Enqueue(e.ctx, "slow", 2))
	e.expect("publish")
	must(client.Enqueue(e.ctx, "fast", 3))
	equal(t, e.expect("publish").members["room"], "fast")
}

func TestNewKeysAreLimited(t *testing.T) {
	e := newFakeEdge(t)
	client := e.start(Config{})
	pending := must(client.Enqueue(e.ctx, "r", 1))
	// Before the login, when the lane does not use it yet.
	pending.newKeys = newKeysMax - 1
	e.login("ada", "c1")
	first := e.expect("publish")
	e.refuse(first, ErrKeyFromFuture)
	e.socket = nil
	e.login("ada", "c1")
	second := e.expect("publish")
	e.refuse(second, ErrKeyFromFuture)
	is(t, errorOf(pending.Wait(e.ctx)), ErrKeyFromFuture)
	equal(t, first.members["key"] == second.members["key"], false)
}

func TestOnlyAMessageThatCannotBeStoredIsCanceled(t *testing.T) {
	e, store := newFakeEdge(t), new(MemoryStore)
	client := e.start(Config{Store: store})
	first, second := must(client.Enqueue(e.ctx, "r", 1)), must(client.Enqueue(e.ctx, "r", 2))
	equal(t, first.Cancel(e.ctx), nil)
	is(t, errorOf(first.Wait(e.ctx)), ErrCanceled)
	is(t, first.Cancel(e.ctx), ErrNotCancelable)
	equal(t, len(must(store.Load(e.ctx))), 1)
	e.login("ada", "c1")
	equal(t, e.expect("publish").members["body"], 2.0)
	is(t, second.Cancel(e.ctx), ErrNotCancelable)
	e.accept()
	is(t, second.Cancel(e.ctx), ErrNotCancelable)
	client.Close()
	is(t, e.start(Config{Store: store}).Recovered()[0].Cancel(e.ctx), ErrNotCancelable)
}

func TestASlowedMessageReportsItsDelayAndHoldsUpNothing(t *testing.T) {
	e := newFakeEdge(t)
	client := e.connected(Config{})
	pending := must(client.Enqueue(e.ctx, "r", 1))
	e.send(fmt.Sprintf(`{"id":%d,"error":{"code":%d,"temporary":true,"retry_after_ms":600000}}`, e.expect("publish").id, ErrSlowMode))
	for delay := range pending.Delays(e.ctx) {
		is(t, delay, ErrSlowMode)
		e.write(client.API, "erase")
		must(client.EnqueueRead(e.ctx, "r", 1))
		e.expect("read")
		equal(t, pending.Cancel(e.ctx), nil)
	}
	is(t, errorOf(pending.Wait(e.ctx)), ErrCanceled)
}

func TestBytesAreBase64AndARawMessageIsJSON(t *testing.T) {
	equal(t, must(newMessage("r", []byte("{}"), nil)).Body, `"e30="`)
	equal(t, must(newMessage("r", json.RawMessage("{}"), nil)).Body, "{}")
}

func TestOfflineMarkersAreMerged(t *testing.T) {
	e, store := newFakeEdge(t), new(MemoryStore)
	client := e.start(Config{Store: store, OutboxLimit: 2})
	first := must(client.EnqueueRead(e.ctx, "r", 1))
	for seq := range uint64(5) {
		must(client.EnqueueRead(e.ctx, "r", seq+1))
	}
	equal(t, must(store.Load(e.ctx)), []Message{{ID: 6, Room: "r", Read: 5}})
	e.login("ada", "c1")
	sent := e.expect("read")
	equal(t, sent.members, object{"cluster": "c1", "room": "r", "seq": "5"})
	e.reply(sent, `{"seq":"5","unread":2}`)
	equal(t, must(first.Wait(e.ctx)), ReadMarker{Seq: 5, Unread: 2})
}

func TestAStoredMarkerNeverBecomesAMessageOrMarksEverything(t *testing.T) {
	e, store := newFakeEdge(t), new(MemoryStore)
	store.Put(e.ctx, Message{ID: 1, Room: "r"})
	store.Put(e.ctx, Message{ID: 2, Room: "r", Read: 4})
	equal(t, len(e.connected(Config{Store: store}).Recovered()), 0)
	equal(t, e.expect("read").members["seq"], "4")
}

func TestMarkAllReadMarksOnlyWhatWasReceivedOnceTheConnectionIsLost(t *testing.T) {
	e, client := inRoom(t, withConditions, Config{})
	e.push(`"event":{"seq":"2","epoch":"12"}`)
	e.sync(client)
	go client.MarkAllRead(e.ctx, "r")
	equal(t, e.expect("read").members, object{"cluster": "c1", "room": "r", "epoch": "12"})
	e.login("ada", "c1")
	equal(t, e.expect("read").members, object{"cluster": "c1", "room": "r", "epoch": "12", "seq": "2"})
}
