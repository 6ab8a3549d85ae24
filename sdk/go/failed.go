package tigerchat

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
)

// reportedMax limits the failures that a caller has learned of, so that a bot's store does not grow.
const reportedMax = 100

// Failure is a message, or a change of a message, that was refused.
type Failure struct {
	Message Message
	Err     error
}

// Failed returns the refused entries of all rooms, oldest first. They stay in the client and its store until
// [Client.Retry] or [Client.Cancel]. Of the failures that a caller got from Publish or in the [Pending] of an Enqueue
// method, only the last 100 stay.
func (c *Client) Failed() (failures []Failure) {
	c.outbox.mu.Lock()
	defer c.outbox.mu.Unlock()
	for _, entry := range inOrder(c.outbox.failed) {
		failures = append(failures, Failure{entry.Message, entry.Failure})
	}
	return failures
}

// Failures yields [Client.Failed] now and after each change, until the client is closed or ctx ends.
func (c *Client) Failures(ctx context.Context) iter.Seq[[]Failure] {
	return func(yield func([]Failure) bool) {
		for {
			c.outbox.mu.Lock()
			changed := c.outbox.failedChanged.wait()
			c.outbox.mu.Unlock()
			if !yield(c.Failed()) || c.wait(ctx, changed) != nil {
				return
			}
		}
	}
}

// Retry replaces the failed entry with this [Message.ID] by a pending one. For any other it returns [ErrNotFailed].
func (c *Client) Retry(ctx context.Context, id uint64) (*Pending, error) {
	o := c.outbox
	if err := o.takeTurn(ctx); err != nil {
		return nil, err
	}
	defer o.endTurn()

	o.mu.Lock()
	old, found := o.failed[id]
	o.mu.Unlock()
	if !found {
		return nil, ErrNotFailed
	}
	if old.IsReported && o.isFullFor(old.Message) {
		return nil, ErrOutboxFull
	}

	message := old.Message
	message.Replaces = id
	// In a later room of the same name, a seq would name another message.
	if message.Parent == 0 && message.Target == 0 {
		message.KnownEpoch = c.knownEpoch(message.Room)
	}

	pending := &Pending{message: message, uncertain: message.Key != ""}
	if err := o.storeNew(ctx, pending); err != nil {
		return nil, err
	}
	if err := o.discard(id); err != nil {
		return nil, err
	}
	o.add(pending)
	return pending, nil
}

// Cancel removes the failed entry with this [Message.ID], or a pending one as [Pending.Cancel] does. Otherwise it
// returns [ErrNotCancelable].
func (c *Client) Cancel(ctx context.Context, id uint64) error {
	o := c.outbox
	o.mu.Lock()
	pending := o.messages[id]
	o.mu.Unlock()
	if pending != nil {
		return pending.Cancel(ctx)
	}

	if err := o.takeTurn(ctx); err != nil {
		return err
	}
	defer o.endTurn()

	o.mu.Lock()
	_, found := o.failed[id]
	o.mu.Unlock()
	if !found {
		return ErrNotCancelable
	}
	return o.discard(id)
}

// refuse turns a pending entry into a failed one, with one write.
func (o *outbox) refuse(p *Pending, err error) {
	refusal, ok := errors.AsType[*Error](err)
	if !ok {
		refusal = ErrMalformed.because("%v", err)
	}
	entry := storedEntry{Message: p.message.ownedBy(o.client.knownOwner()), Failure: refusal, IsReported: p.hasCaller}
	// If an attempt may have been stored, a retry under the same key avoids a duplicate.
	if !p.uncertain || isAny(err, ErrKeyTooOld, ErrKeyFromFuture, ErrEpochMismatch, ErrRoomDeleted, ErrRoomUnknown) {
		entry.Key = ""
	}

	// Also while the client closes, or the next one would send a message that was reported as refused.
	if failure := o.put(context.WithoutCancel(o.client.ctx), entry); failure != nil {
		defer o.client.fail(fmt.Errorf("storing a failed message: %w", failure))
	}

	o.mu.Lock()
	o.addFailed(entry)
	o.reportLocked(p, Receipt{}, err)
	excess := slices.Clone(o.reported[:max(len(o.reported)-reportedMax, 0)])
	o.mu.Unlock()

	for _, id := range excess {
		if o.discard(id) != nil {
			return
		}
	}
}

// addFailed needs the outbox's lock.
func (o *outbox) addFailed(entry storedEntry) {
	o.failed[entry.ID] = entry
	if entry.IsReported {
		o.reported = append(o.reported, entry.ID)
	}
	o.failedChanged.notify()
}

// discard removes a failed entry. An error has closed the client.
func (o *outbox) discard(id uint64) error {
	if err := o.unstore(id); err != nil {
		o.client.fail(err)
		return fmt.Errorf("%w: %w", ErrClosed, err)
	}

	o.mu.Lock()
	defer o.mu.Unlock()
	if entry, found := o.failed[id]; found {
		delete(o.failed, id)
		o.reported = slices.DeleteFunc(o.reported, func(other uint64) bool { return other == id })
		o.failedChanged.notify()
		o.broadcast(outboxChange{message: entry.Message, status: MessageFailed, err: ErrCanceled})
	}
	return nil
}

func (e storedEntry) asFailed() outboxChange {
	return outboxChange{message: e.Message, status: MessageFailed, err: e.Failure, isNew: true}
}
