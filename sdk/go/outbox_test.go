package tigerchat

import (
	"context"
	"encoding/json"
	"errors"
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
	equal(t, sent.members, object{"room": "r", "body": "<a>", "key": key, "parent": "3", "expect_seq": "0"})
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
	second := e.expect("publish")
	e.refuse(second, ErrKeyFromFuture)
	is(t, errorOf(pending.Wait(e.ctx)), ErrKeyFromFuture)
	equal(t, first.members["key"] == second.members["key"], false)
}
