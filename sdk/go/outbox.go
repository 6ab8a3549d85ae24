package tigerchat

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"maps"
	"slices"
	"sync"
)

// Message is an outbox entry as a [Store] keeps it: a message, or a read marker.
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
	// Mentions are the users of [Mention]. The pointer keeps the type comparable.
	Mentions *[]string `json:"mentions,omitzero"`
	// Read is the position of a read marker, which has neither Body nor Key.
	Read uint64 `json:"read,string,omitzero"`
	// Attachments are the ids of the files of [Attach].
	Attachments *[]string `json:"attachments,omitzero"`
}

// isMarker does not depend on Read, so that a marker never becomes a message in a store that drops that field.
func (m Message) isMarker() bool { return m.Body == "" }

func (m Message) lane() laneID { return laneID{m.Room, m.isMarker()} }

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

// PublishOption adds a condition, a parent, mentions or files to a message.
type PublishOption func(*Message)

// ReplyTo makes the message a reply in the thread of message seq.
func ReplyTo(seq uint64) PublishOption { return func(m *Message) { m.Parent = seq } }

// Mention notifies up to 50 users. The message fails with [ErrUnsupported] if the server lacks [FeaturePeople].
func Mention(users ...string) PublishOption {
	return func(m *Message) {
		if len(users) > 0 {
			m.Mentions = new(slices.Concat(*cmp.Or(m.Mentions, new([]string)), users))
		}
	}
}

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
	if err == nil && message.Attachments != nil && message.Body[0] != '{' {
		err = errBodyTakesNoFiles()
	}
	return message, err
}

// wire returns the parameters of publish.
func (m Message) wire() any {
	return struct {
		Room        string          `json:"room"`
		Key         string          `json:"key,omitzero"`
		Parent      uint64          `json:"parent,string,omitzero"`
		ExpectSeq   *uint64         `json:"expect_seq,string,omitzero"`
		Epoch       *uint64         `json:"epoch,string,omitzero"`
		Mentions    *[]string       `json:"mentions,omitzero"`
		Attachments *[]string       `json:"attachments,omitzero"`
		Body        json.RawMessage `json:"body"`
	}{m.Room, m.Key, m.Parent, m.ExpectSeq, m.Epoch, m.Mentions, m.Attachments, json.RawMessage(m.Body)}
}

// Pending is a message in the outbox.
type Pending struct {
	outbox *outbox
	// Only the room's lane changes message, and it holds the outbox's lock for that.
	message Message
	// uncertain is whether an attempt under the current key may have been stored.
	uncertain bool
	newKeys   int
	// delay is the last temporary refusal. The outbox's lock guards it, and changed.
	delay   *Error
	changed notifier

	// On the connection toHeadOn, a marker moves to the head. On a later one, that would include unseen messages.
	toHeadOn *conn
	// A marker's outcome is in marker, or is that of the later one that has replaced it.
	marker     ReadMarker
	replacedBy *Pending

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

// Delays yields each temporary refusal that keeps the message waiting, such as [ErrSlowMode], until it has an outcome,
// the client is closed or ctx ends. A slow reader skips to the latest.
func (p *Pending) Delays(ctx context.Context) iter.Seq[*Error] {
	return func(yield func(*Error) bool) {
		o := p.outbox
		for last := (*Error)(nil); ; {
			o.mu.Lock()
			delay, isPending, changed := p.delay, o.messages[p.message.ID] != nil, p.changed.wait()
			o.mu.Unlock()
			if !isPending || delay != last && !yield(delay) || o.client.wait(ctx, changed) != nil {
				return
			}
			last = delay
		}
	}
}

// Cancel takes the message out of the outbox, and gives it the outcome [ErrCanceled]. It fails with [ErrNotCancelable]
// if the message is in flight, an earlier attempt may have stored it, or it has an outcome already.
func (p *Pending) Cancel(ctx context.Context) error {
	o := p.outbox
	if err := o.takeTurn(ctx); err != nil {
		return err
	}
	defer o.endTurn()
	message := p.Message()
	if len(o.withdraw(message.lane(), func(queued *Pending) bool { return queued == p && !p.uncertain })) == 0 {
		return ErrNotCancelable
	}
	if err := o.unstore(p); err != nil {
		// The next client will send it, so it must not be reported as canceled.
		o.client.fail(err)
		return context.Cause(o.client.ctx)
	}
	o.report(p, Receipt{}, ErrCanceled)
	return nil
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
//
// As in [json.Marshal], a []byte becomes a string in base64. Pass JSON text as a [json.RawMessage].
func (c *Client) Enqueue(ctx context.Context, room string, body any, options ...PublishOption) (*Pending, error) {
	message, err := newMessage(room, body, options)
	if err != nil {
		return nil, err
	}
	message.KnownEpoch = c.knownEpoch(room)
	return c.outbox.enqueue(ctx, message, nil)
}

// Recovered returns the messages that were in the store when the client started, oldest first. The client sends them
// by itself; use this to show them, or to learn their outcomes.
func (c *Client) Recovered() []*Pending { return slices.Clone(c.outbox.recovered) }

// Flush waits until the outbox has neither messages nor read markers.
func (c *Client) Flush(ctx context.Context) error {
	for {
		c.outbox.mu.Lock()
		size, emptied := c.outbox.size(), c.outbox.emptied.wait()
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

	mu    sync.Mutex
	lanes map[laneID]*lane
	// messages and markers have the entries without an outcome, by their ID.
	messages, markers map[uint64]*Pending
	emptied           notifier
	watchers          map[*outboxWatcher]bool
}

// outboxChange is the new state of a message.
type outboxChange struct {
	message Message
	status  MessageStatus
	receipt Receipt
	err     error
}

type outboxWatcher struct {
	room     string
	onChange func(outboxChange)
}

func newOutbox(client *Client, stored []Message) *outbox {
	o := &outbox{
		client: client, turn: make(chan struct{}, 1), lanes: map[laneID]*lane{},
		messages: map[uint64]*Pending{}, markers: map[uint64]*Pending{}, watchers: map[*outboxWatcher]bool{},
	}
	byID := func(a, b Message) int { return cmp.Compare(a.ID, b.ID) }
	for _, message := range slices.SortedFunc(slices.Values(stored), byID) {
		o.lastID = message.ID
		if pending := o.add(message, message.Key != "", nil); !message.isMarker() {
			o.recovered = append(o.recovered, pending)
		}
	}
	return o
}

func (o *outbox) size() int { return len(o.messages) + len(o.markers) }

func (o *outbox) tableOf(message Message) map[uint64]*Pending {
	if message.isMarker() {
		return o.markers
	}
	return o.messages
}

func (o *outbox) takeTurn(ctx context.Context) error {
	select {
	case o.turn <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	err := cmp.Or(context.Cause(ctx), context.Cause(o.client.ctx))
	if err != nil {
		o.endTurn()
	}
	return err
}

func (o *outbox) endTurn() { <-o.turn }

func (o *outbox) quiesce() {
	o.turn <- struct{}{}
	o.endTurn()
}

func (o *outbox) enqueue(ctx context.Context, message Message, toHeadOn *conn) (*Pending, error) {
	if err := o.takeTurn(ctx); err != nil {
		return nil, err
	}
	defer o.endTurn()
	o.mu.Lock()
	size, isIdle := len(o.tableOf(message)), o.lanes[message.lane()] == nil
	o.mu.Unlock()
	if size >= o.client.config.OutboxLimit {
		return nil, ErrOutboxFull
	}
	// A message that has to wait gets its key later, so that the key is not old by the time that it is sent.
	conn, _ := o.client.current()
	if conn != nil && isIdle && !message.isMarker() {
		message.Key = newKey(conn.now())
	}
	o.lastID++
	message.ID = o.lastID
	if err := o.client.config.Store.Put(ctx, message); err != nil {
		return nil, fmt.Errorf("tigerchat: storing the message: %w", err)
	}
	pending := o.add(message, false, toHeadOn)
	if conn == nil && message.isMarker() {
		o.mergeMarkers(pending)
	}
	return pending, nil
}

func (o *outbox) add(message Message, uncertain bool, toHeadOn *conn) *Pending {
	pending := &Pending{outbox: o, message: message, uncertain: uncertain, toHeadOn: toHeadOn, done: make(chan struct{})}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.tableOf(message)[message.ID] = pending
	l := o.lanes[message.lane()]
	if l == nil {
		l = &lane{outbox: o, laneID: message.lane(), window: o.client.config.Pipeline, wake: make(chan struct{}, 1)}
		o.lanes[l.laneID] = l
		o.client.workers.Go(l.run)
	}
	l.queue = append(l.queue, pending)
	select {
	case l.wake <- struct{}{}:
	default:
	}
	o.announce(pending)
	return pending
}

// withdraw takes the matching entries that are not in flight away from their lane.
func (o *outbox) withdraw(id laneID, matches func(*Pending) bool) (taken []*Pending) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if l := o.lanes[id]; l != nil {
		l.queue = slices.DeleteFunc(l.queue, func(p *Pending) bool {
			if !matches(p) {
				return false
			}
			taken = append(taken, p)
			return true
		})
	}
	return taken
}

// finish removes a message from the store, and then reports its outcome.
func (o *outbox) finish(p *Pending, receipt Receipt, err error) {
	if failure := o.unstore(p); failure != nil {
		defer o.client.fail(failure)
	}
	o.report(p, receipt, err)
}

func (o *outbox) unstore(p *Pending) error {
	// Also while the client closes, or the next one would send a message that was reported as refused.
	if err := o.client.config.Store.Delete(context.WithoutCancel(o.client.ctx), p.message.ID); err != nil {
		return fmt.Errorf("removing a message from the outbox: %w", err)
	}
	return nil
}

func (o *outbox) report(p *Pending, receipt Receipt, err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	p.receipt, p.err = receipt, err
	delete(o.tableOf(p.message), p.message.ID)
	o.announce(p)
	close(p.done)
	if o.size() == 0 {
		o.emptied.notify()
	}
}

// watch reports a room's pending messages, and then their changes until stop is called. onChange runs with the
// outbox's lock held, and learns of a key before that is sent.
func (o *outbox) watch(room string, onChange func(outboxChange)) (stop func()) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(o.messages)) {
		if p := o.messages[id]; p.message.Room == room {
			onChange(p.state())
		}
	}
	watcher := &outboxWatcher{room, onChange}
	o.watchers[watcher] = true
	return func() {
		o.mu.Lock()
		defer o.mu.Unlock()
		delete(o.watchers, watcher)
	}
}

// announce and state need the outbox's lock.
func (o *outbox) announce(p *Pending) {
	p.changed.notify()
	for watcher := range o.watchers {
		if watcher.room == p.message.Room && !p.message.isMarker() {
			watcher.onChange(p.state())
		}
	}
}

func (p *Pending) state() outboxChange {
	change := outboxChange{p.message, MessagePending, p.receipt, p.err}
	switch {
	case p.err != nil:
		change.status = MessageFailed
	case p.outbox.messages[p.message.ID] == nil:
		change.status = MessageSent
	case p.delay != nil:
		change.err = p.delay
	}
	return change
}

func (o *outbox) cancel(ctx context.Context, id uint64) error {
	o.mu.Lock()
	pending := o.messages[id]
	o.mu.Unlock()
	if pending == nil {
		return ErrNotCancelable
	}
	return pending.Cancel(ctx)
}
