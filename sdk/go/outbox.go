package tigerchat

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"sync"
)

// Pending is a message in the outbox.
type Pending struct {
	outbox *outbox
	// After the first login only the room's lane changes message, and it holds the outbox's lock for that.
	message Message
	// uncertain is whether an attempt under the current key may have been stored.
	uncertain bool
	newKeys   int
	// hasCaller means that the application holds this Pending, and so learns of a failure.
	hasCaller bool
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
	if err := o.unstore(message.ID); err != nil {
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
	return c.enqueue(ctx, message)
}

func (c *Client) enqueue(ctx context.Context, message Message) (*Pending, error) {
	message.KnownEpoch = c.knownEpoch(message.Room)
	return c.outbox.enqueue(ctx, &Pending{message: message, hasCaller: true})
}

// Recovered returns the pending messages that were in the store when the client started, oldest first. The client sends them
// by itself; use this to show them, or to learn their outcomes.
func (c *Client) Recovered() []*Pending {
	c.outbox.mu.Lock()
	defer c.outbox.mu.Unlock()
	return slices.Clone(c.outbox.recovered)
}

// Flush waits until the outbox has nothing left to send. Failed entries do not count.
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
	client *Client
	// turn is a lock that is held while a message is enqueued, so that the store's order is the order of sending.
	turn   chan struct{}
	lastID uint64

	mu        sync.Mutex
	lanes     map[laneID]*lane
	recovered []*Pending
	// messages and markers have the entries without an outcome, by their ID.
	messages, markers map[uint64]*Pending
	emptied           notifier
	watchers          map[*outboxWatcher]bool

	// failed has the user's refused entries by their ID, and reported the IDs of those with IsReported, oldest first.
	failed        map[uint64]storedEntry
	reported      []uint64
	failedChanged notifier
	// unclaimed has the store's failed entries until the client knows its user.
	unclaimed []storedEntry
}

// outboxChange is the new state of a message.
type outboxChange struct {
	message Message
	status  MessageStatus
	receipt Receipt
	err     error
	// isNew marks the first report of an entry to a watcher.
	isNew bool
}

func (c outboxChange) asNew() outboxChange {
	c.isNew = true
	return c
}

// isWithdrawn reports whether the entry has left the outbox without an answer from the server.
func (c outboxChange) isWithdrawn() bool { return c.err == ErrCanceled || c.err == ErrUserChanged }

type outboxWatcher struct {
	room     string
	onChange func(outboxChange)
}

func newOutbox(client *Client, stored []storedEntry) *outbox {
	o := &outbox{
		client: client, turn: make(chan struct{}, 1), lanes: map[laneID]*lane{}, failed: map[uint64]storedEntry{},
		messages: map[uint64]*Pending{}, markers: map[uint64]*Pending{}, watchers: map[*outboxWatcher]bool{},
	}

	for _, entry := range stored {
		o.lastID = entry.ID
		if entry.Failure != nil {
			o.unclaimed = append(o.unclaimed, entry)
			continue
		}

		pending := &Pending{message: entry.Message, uncertain: entry.Key != ""}
		o.add(pending)
		if !entry.isMarker() && entry.Method == "" {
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

// enqueue stores a new entry, and starts to send it.
func (o *outbox) enqueue(ctx context.Context, pending *Pending) (*Pending, error) {
	o.client.histories.bind(&pending.message)
	if err := o.takeTurn(ctx); err != nil {
		return nil, err
	}
	defer o.endTurn()

	if o.isFullFor(pending.message) {
		return nil, ErrOutboxFull
	}
	if err := o.storeNew(ctx, pending); err != nil {
		return nil, err
	}

	isMarker := pending.message.isMarker()
	o.add(pending)
	if conn, _ := o.client.current(); conn == nil && isMarker {
		o.mergeMarkers(pending)
	}
	return pending, nil
}

func (o *outbox) isFullFor(message Message) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	size := len(o.tableOf(message))
	if !message.isMarker() {
		size += len(o.failed) - len(o.reported)
	}
	return size >= o.client.config.OutboxLimit
}

// storeNew gives an entry its ID, and writes it. The caller has the turn.
func (o *outbox) storeNew(ctx context.Context, pending *Pending) error {
	message := pending.message.ownedBy(o.client.knownOwner())
	o.mu.Lock()
	isIdle := o.lanes[message.lane()] == nil
	o.mu.Unlock()

	// A message that has to wait gets its key later, so that the key is not old by the time that it is sent.
	if conn, _ := o.client.current(); conn != nil && isIdle && !message.isMarker() && message.Key == "" {
		message.Key = newKey(conn.now())
	}
	o.lastID++
	message.ID = o.lastID
	pending.message = message

	if err := o.put(ctx, storedEntry{Message: message}); err != nil {
		return fmt.Errorf("tigerchat: storing the message: %w", err)
	}
	return nil
}

func (o *outbox) put(ctx context.Context, entry storedEntry) error {
	return o.client.config.Store.Put(ctx, entry.wrap())
}

func (o *outbox) add(pending *Pending) {
	message := pending.message
	pending.outbox = o
	pending.done = make(chan struct{})

	o.mu.Lock()
	defer o.mu.Unlock()
	o.tableOf(message)[message.ID] = pending
	l := o.lanes[message.lane()]
	if l == nil {
		l = &lane{outbox: o, laneID: message.lane(), wake: make(chan struct{}, 1)}
		l.window = l.windowMax()
		o.lanes[l.laneID] = l
		o.client.workers.Go(l.run)
	}
	l.queue = append(l.queue, pending)
	wakeUp(l.wake)
	o.broadcast(pending.state().asNew())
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

// finish records an outcome in the store, and then reports it.
func (o *outbox) finish(p *Pending, receipt Receipt, err error) {
	if err != nil && !p.message.isMarker() {
		o.refuse(p, err)
		return
	}

	if failure := o.unstore(p.message.ID); failure != nil {
		defer o.client.fail(failure)
	}
	o.report(p, receipt, err)
}

func (o *outbox) unstore(id uint64) error {
	// Also while the client closes, or the next one would send a message that was reported as canceled.
	if err := o.client.config.Store.Delete(context.WithoutCancel(o.client.ctx), id); err != nil {
		return fmt.Errorf("removing a message from the outbox: %w", err)
	}
	return nil
}

func (o *outbox) report(p *Pending, receipt Receipt, err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.reportLocked(p, receipt, err)
}

func (o *outbox) reportLocked(p *Pending, receipt Receipt, err error) {
	p.receipt, p.err = receipt, err
	delete(o.tableOf(p.message), p.message.ID)
	o.announce(p)
	close(p.done)
	if o.size() == 0 {
		o.emptied.notify()
	}
}

// watch reports a room's pending and failed entries, and then their changes until stop is called. onChange runs with the
// outbox's lock held, and learns of a key before that is sent.
func (o *outbox) watch(room string, onChange func(outboxChange)) (stop func()) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, entry := range o.failed {
		if entry.Room == room {
			onChange(entry.asFailed())
		}
	}
	for _, p := range inOrder(o.messages) {
		if p.message.Room == room {
			onChange(p.state().asNew())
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

// announce, broadcast and state need the outbox's lock.
func (o *outbox) announce(p *Pending) {
	p.changed.notify()
	o.broadcast(p.state())
}

func (o *outbox) broadcast(change outboxChange) {
	for watcher := range o.watchers {
		if watcher.room == change.message.Room && !change.message.isMarker() {
			watcher.onChange(change)
		}
	}
}

func (p *Pending) state() outboxChange {
	change := outboxChange{message: p.message, status: MessagePending, receipt: p.receipt, err: p.err}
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
