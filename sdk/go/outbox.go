package tigerchat

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"sync"
)

// Message is an outbox entry as a [Store] keeps it.
type Message struct {
	// ID rises in the order in which the messages were enqueued.
	ID   uint64 `json:"id,string"`
	Room string `json:"room"`
	// Body is JSON text. A store must keep its exact bytes.
	Body string `json:"body"`
	// Key is the idempotency key. It is empty only if the message was never sent.
	Key       string  `json:"key,omitzero"`
	Parent    uint64  `json:"parent,string,omitzero"`
	ExpectSeq *uint64 `json:"expect_seq,string,omitzero"`
	// Epoch is the condition of [ExpectEpoch].
	Epoch *uint64 `json:"epoch,string,omitzero"`
	// KnownEpoch is the room's epoch if the client knew it when the message was enqueued. Unlike Epoch, it is left out
	// for a server that cannot check it.
	KnownEpoch uint64 `json:"known_epoch,string,omitzero"`
}

// Store keeps one user's unacknowledged messages, for one client at a time. It must be safe for concurrent use.
// An error in Put during [Client.Enqueue] goes to that caller. Any later error closes the client.
type Store interface {
	// Load returns all messages, in any order.
	Load(ctx context.Context) ([]Message, error)
	// Put adds a message, or replaces the one with its ID. A durable store returns only when that is on disk.
	Put(ctx context.Context, message Message) error
	Delete(ctx context.Context, id uint64) error
}

// MemoryStore is a [Store] that outlives a client, but not the process. The zero value is ready to use.
type MemoryStore struct {
	mu       sync.Mutex
	messages map[uint64]Message
}

// Load implements [Store].
func (s *MemoryStore) Load(context.Context) ([]Message, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.messages)), nil
}

// Put implements [Store].
func (s *MemoryStore) Put(_ context.Context, message Message) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.messages == nil {
		s.messages = map[uint64]Message{}
	}
	s.messages[message.ID] = message
	return nil
}

// Delete implements [Store].
func (s *MemoryStore) Delete(_ context.Context, id uint64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.messages, id)
	return nil
}

// PublishOption adds a condition or a parent to a message.
type PublishOption func(*Message)

// ReplyTo makes the message a reply in the thread of message seq.
func ReplyTo(seq uint64) PublishOption { return func(m *Message) { m.Parent = seq } }

// ExpectSeq stores the message only if the room's head is seq. Otherwise it fails with [ErrExpectationFailed].
func ExpectSeq(seq uint64) PublishOption { return func(m *Message) { m.ExpectSeq = &seq } }

// ExpectEpoch stores the message only if the room has this epoch. Otherwise it fails with [ErrEpochMismatch], or with
// [ErrUnsupported] if the server lacks [FeatureConditions].
func ExpectEpoch(epoch uint64) PublishOption { return func(m *Message) { m.Epoch = &epoch } }

// epoch returns the epoch of the room that the message is for, or nil.
func (m Message) epoch() *uint64 {
	if m.Epoch == nil && m.KnownEpoch != 0 {
		return &m.KnownEpoch
	}
	return m.Epoch
}

func newMessage(room string, body any, options []PublishOption) (Message, error) {
	encoded, err := encode(body)
	message := Message{Room: room, Body: string(encoded)}
	for _, option := range options {
		option(&message)
	}
	return message, err
}

// wire returns the parameters of publish.
func (m Message) wire() any {
	return struct {
		Room      string          `json:"room"`
		Key       string          `json:"key,omitzero"`
		Parent    uint64          `json:"parent,string,omitzero"`
		ExpectSeq *uint64         `json:"expect_seq,string,omitzero"`
		Epoch     *uint64         `json:"epoch,string,omitzero"`
		Body      json.RawMessage `json:"body"`
	}{m.Room, m.Key, m.Parent, m.ExpectSeq, m.Epoch, json.RawMessage(m.Body)}
}

// Pending is a message in the outbox.
type Pending struct {
	outbox *outbox
	// Only the room's lane changes message, and it holds the outbox's lock for that.
	message Message
	// uncertain is whether an attempt under the current key may have been stored.
	uncertain bool
	newKeys   int

	done    chan struct{}
	receipt Receipt
	err     error
}

// Message returns the stored message. Once it is sent, its Key is that of the [Event] that it becomes.
func (p *Pending) Message() Message {
	p.outbox.mu.Lock()
	defer p.outbox.mu.Unlock()
	return p.message
}

// Wait returns the message's outcome. If ctx ends or the client closes first, the message stays in the outbox.
//
// A permanent [*Error] means that the server refused the message. Some cases leave open whether an earlier attempt,
// whose reply was lost, had been stored: [ErrKeyTooOld], when retention has removed the evidence, the loss of the room
// or of access to it, and [ErrUnsupported] after a reconnect to an older edge.
func (p *Pending) Wait(ctx context.Context) (Receipt, error) {
	err := p.outbox.client.wait(ctx, p.done)
	select {
	case <-p.done:
		return p.receipt, p.err
	default:
		return Receipt{}, err
	}
}

// Publish is [Client.Enqueue] followed by [Pending.Wait]. If ctx ends while it waits, the message is still sent, so do
// not publish it again.
func (c *Client) Publish(ctx context.Context, room string, body any, options ...PublishOption) (Receipt, error) {
	pending, err := c.Enqueue(ctx, room, body, options...)
	if err != nil {
		return Receipt{}, err
	}
	return pending.Wait(ctx)
}

// Enqueue puts a message in the outbox's store, also while offline. body is any value that encodes as JSON. The client
// sends a room's messages in order, and retries each until its outcome is known.
func (c *Client) Enqueue(ctx context.Context, room string, body any, options ...PublishOption) (*Pending, error) {
	message, err := newMessage(room, body, options)
	if err != nil {
		return nil, err
	}
	message.KnownEpoch = c.knownEpoch(room)
	o := c.outbox
	select {
	case o.turn <- struct{}{}:
		defer func() { <-o.turn }()
	case <-ctx.Done():
	}
	if err := cmp.Or(context.Cause(ctx), context.Cause(c.ctx)); err != nil {
		return nil, err
	}
	o.mu.Lock()
	size, isIdle := o.size, o.lanes[room] == nil
	o.mu.Unlock()
	if size >= c.config.OutboxLimit {
		return nil, ErrOutboxFull
	}
	// A message that has to wait gets its key later, so that the key is not old by the time that it is sent.
	if conn, _ := c.current(); conn != nil && isIdle {
		message.Key = newKey(conn.now())
	}
	o.lastID++
	message.ID = o.lastID
	if err := c.config.Store.Put(ctx, message); err != nil {
		return nil, fmt.Errorf("tigerchat: storing the message: %w", err)
	}
	return o.add(message, false), nil
}

// Recovered returns the messages that were in the store when the client started, oldest first. The client sends them
// by itself; use this to show them, or to learn their outcomes.
func (c *Client) Recovered() []*Pending { return slices.Clone(c.outbox.recovered) }

// Flush waits until the outbox is empty.
func (c *Client) Flush(ctx context.Context) error {
	for {
		c.outbox.mu.Lock()
		size, emptied := c.outbox.size, c.outbox.emptied.wait()
		c.outbox.mu.Unlock()
		if size == 0 {
			return nil
		}
		if err := c.wait(ctx, emptied); err != nil {
			return err
		}
	}
}

// outbox has one lane for each room with messages, so that a room in slow mode does not hold up the others.
type outbox struct {
	client    *Client
	recovered []*Pending
	// turn is a lock that is held while a message is enqueued, so that the store's order is the order of sending.
	turn   chan struct{}
	lastID uint64

	mu      sync.Mutex
	lanes   map[string]*lane
	size    int
	emptied notifier
}

func newOutbox(client *Client, stored []Message) *outbox {
	o := &outbox{client: client, turn: make(chan struct{}, 1), lanes: map[string]*lane{}}
	byID := func(a, b Message) int { return cmp.Compare(a.ID, b.ID) }
	for _, message := range slices.SortedFunc(slices.Values(stored), byID) {
		o.lastID = message.ID
		o.recovered = append(o.recovered, o.add(message, message.Key != ""))
	}
	return o
}

func (o *outbox) quiesce() {
	o.turn <- struct{}{}
	<-o.turn
}

func (o *outbox) add(message Message, uncertain bool) *Pending {
	pending := &Pending{outbox: o, message: message, uncertain: uncertain, done: make(chan struct{})}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.size++
	l := o.lanes[message.Room]
	if l == nil {
		l = &lane{outbox: o, room: message.Room, window: o.client.config.Pipeline, wake: make(chan struct{}, 1)}
		o.lanes[message.Room] = l
		o.client.workers.Go(l.run)
	}
	l.queue = append(l.queue, pending)
	select {
	case l.wake <- struct{}{}:
	default:
	}
	return pending
}

// finish removes a message from the store, and then reports its outcome.
func (o *outbox) finish(p *Pending, receipt Receipt, err error) {
	// Also while the client closes, or the next one would send a message that was reported as refused.
	if failure := o.client.config.Store.Delete(context.WithoutCancel(o.client.ctx), p.message.ID); failure != nil {
		defer o.client.fail(fmt.Errorf("removing a message from the outbox: %w", failure))
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	p.receipt, p.err = receipt, err
	close(p.done)
	if o.size--; o.size == 0 {
		o.emptied.notify()
	}
}
