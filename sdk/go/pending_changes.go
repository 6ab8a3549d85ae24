package tigerchat

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
)

// ChangeMethod is a way to change a committed message.
type ChangeMethod string

// The changes that the outbox can carry.
const (
	MethodEdit  ChangeMethod = "edit"
	MethodReact ChangeMethod = "react"
	MethodErase ChangeMethod = "erase"
)

// PendingChange is one of the user's changes of a [TimelineMessage] that is pending or has failed.
type PendingChange struct {
	// ID is for [Timeline.Retry] and [Timeline.Cancel].
	ID     string
	Method ChangeMethod
	Status MessageStatus
	Err    error
}

// EnqueueEdit is [API.Edit] through the outbox, so it works offline and survives a restart. Timelines show the change
// at once, and undo it if it is refused. Unless mentions is nil, it replaces the message's mentions.
func (c *Client) EnqueueEdit(ctx context.Context, room string, seq uint64, body any, mentions ...string) (*Pending, error) {
	encoded, err := encode(body)
	if err != nil {
		return nil, err
	}

	message := Message{Room: room, Method: MethodEdit, Target: seq, Body: string(encoded)}
	if mentions != nil {
		message.Mentions = new(slices.Clone(mentions))
	}
	return c.enqueue(ctx, message)
}

// EnqueueReact is [API.React] through the outbox, like [Client.EnqueueEdit].
func (c *Client) EnqueueReact(ctx context.Context, room string, seq uint64, emoji string) (*Pending, error) {
	return c.enqueue(ctx, Message{Room: room, Method: MethodReact, Target: seq, Emoji: emoji})
}

// EnqueueUnreact is [API.Unreact] through the outbox, like [Client.EnqueueEdit].
func (c *Client) EnqueueUnreact(ctx context.Context, room string, seq uint64, emoji string) (*Pending, error) {
	return c.enqueue(ctx, Message{Room: room, Method: MethodReact, Target: seq, Emoji: emoji, Remove: true})
}

// EnqueueErase is [API.Erase] through the outbox, like [Client.EnqueueEdit].
func (c *Client) EnqueueErase(ctx context.Context, room string, seq uint64) (*Pending, error) {
	return c.enqueue(ctx, Message{Room: room, Method: MethodErase, Target: seq})
}

// overlay has the unconfirmed changes of one message, in the order of the outbox.
type overlay struct {
	changes []outboxChange
	// shown is base with the changes. It is kept so that an unchanged message keeps its pointer.
	base, shown *TimelineMessage
}

func (s *timelineState) onChange(change outboxChange) {
	seq := change.message.Target
	changes := cmp.Or(s.overlays[seq], &overlay{}).changes
	changes = slices.DeleteFunc(changes, func(old outboxChange) bool { return old.message.ID == change.message.ID })
	if !change.isWithdrawn() {
		changes = append(changes, change)
		slices.SortFunc(changes, func(a, b outboxChange) int { return cmp.Compare(a.message.ID, b.message.ID) })
	}

	if s.overlays == nil {
		s.overlays = map[uint64]*overlay{}
	}
	s.overlays[seq] = &overlay{changes: changes}
	s.settleChanges(s.applied)
}

// settleChanges drops an acknowledged change only when its entry is applied, so that it is never undone in between.
func (s *timelineState) settleChanges(applied uint64) {
	s.applied = max(s.applied, applied)
	s.dropChanges(func(receipt Receipt) bool { return receipt.Epoch != s.epoch || receipt.Seq <= s.applied })
}

func (s *timelineState) dropChanges(isSettled func(Receipt) bool) {
	for seq, old := range s.overlays {
		left := slices.DeleteFunc(old.changes, func(c outboxChange) bool { return c.status == MessageSent && isSettled(c.receipt) })
		if len(left) == 0 {
			delete(s.overlays, seq)
		} else if len(left) < len(old.changes) {
			*old = overlay{changes: left}
		}
	}
}

// withChanges returns a committed message as the user sees it.
func (s *timelineState) withChanges(message *TimelineMessage) *TimelineMessage {
	o := s.overlays[message.Seq]
	if o == nil {
		return message
	}

	if o.base != message {
		o.base = message
		o.shown = new(*message)
		for _, change := range o.changes {
			if cmp.Or(change.message.KnownEpoch, s.epoch) == s.epoch {
				o.shown.applyChange(change)
			}
		}
	}
	return o.shown
}

// applyChange has no further effect on a message that includes the change, whose entry can precede its reply.
func (m *TimelineMessage) applyChange(change outboxChange) {
	entry := change.message
	if change.status != MessageSent {
		m.Changes = append(m.Changes, PendingChange{pendingID(entry), entry.Method, change.status, change.err})
	}
	if change.status == MessageFailed || m.Erased {
		return
	}

	switch entry.Method {
	case MethodEdit:
		m.Body = json.RawMessage(entry.Body)
	case MethodErase:
		m.erase()
	case MethodReact:
		at := indexOfEmoji(m.Reactions, entry.Emoji)
		if isOwn := at >= 0 && m.Reactions[at].Own; isOwn == entry.Remove {
			m.Reactions = countReaction(m.Reactions, entry.Emoji, entry.Remove, true)
		}
	}
}
