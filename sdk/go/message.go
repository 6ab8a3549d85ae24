package tigerchat

import (
	"cmp"
	"encoding/json"
	"slices"
)

// Message is an outbox entry as a [Store] keeps it: a message, a change of a message, or a read marker.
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
	// Read is the position of a read marker, which has neither Body nor Key. Its Parent is its thread.
	Read uint64 `json:"read,string,omitzero"`
	// Attachments are the ids of the files of [Attach].
	Attachments *[]string `json:"attachments,omitzero"`
	// MentionRoom is set by the option [MentionRoom].
	MentionRoom bool `json:"mention_room,omitzero"`
	// Method is empty, unless the entry changes the message Target. Emoji and Remove are for a reaction.
	Method ChangeMethod `json:"method,omitzero"`
	Target uint64       `json:"target,string,omitzero"`
	Emoji  string       `json:"emoji,omitzero"`
	Remove bool         `json:"remove,omitzero"`
	// Cluster is the id under which the client has seen Target, Parent or Read. A recovery can give that number to
	// another message.
	Cluster string `json:"cluster,omitzero"`
	// User and Tenant are the entry's owner, once the client knows them.
	User   string `json:"user,omitzero"`
	Tenant uint32 `json:"tenant,omitzero"`
	// Replaces is the ID of the failed entry of which this is a retry.
	Replaces uint64 `json:"replaces,string,omitzero"`
	// Wrapped is set only in a store. It is the opaque form of a failed entry, a change or a thread's marker.
	Wrapped string `json:"wrapped,omitzero"`
}

// isMarker does not depend on Read, so that a marker never becomes a message in a store that drops that field.
func (m Message) isMarker() bool { return m.Body == "" && m.Method == "" }

func (m Message) lane() laneID {
	return laneID{room: m.Room, isMarkers: m.isMarker(), isChanges: m.Method != ""}
}

func (m Message) owner() owner { return owner{m.User, m.Tenant} }

func (m Message) ownedBy(o owner) Message {
	m.User = o.User
	m.Tenant = o.Tenant
	return m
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

// MentionRoom mentions every member. The message fails with [ErrUnsupported] if the server lacks [FeatureAttention].
func MentionRoom() PublishOption { return func(m *Message) { m.MentionRoom = true } }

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

// wire returns the parameters of publish, or of the entry's Method.
func (m Message) wire() any {
	return struct {
		Room        string          `json:"room"`
		Key         string          `json:"key,omitzero"`
		Parent      uint64          `json:"parent,string,omitzero"`
		ExpectSeq   *uint64         `json:"expect_seq,string,omitzero"`
		Epoch       *uint64         `json:"epoch,string,omitzero"`
		Mentions    *[]string       `json:"mentions,omitzero"`
		Attachments *[]string       `json:"attachments,omitzero"`
		Body        json.RawMessage `json:"body,omitempty"`
		MentionRoom bool            `json:"mention_room,omitzero"`
		Seq         uint64          `json:"seq,string,omitzero"`
		Emoji       string          `json:"emoji,omitzero"`
		Remove      bool            `json:"remove,omitzero"`
		Cluster     string          `json:"cluster,omitzero"`
	}{
		m.Room, m.Key, m.Parent, m.ExpectSeq, m.Epoch, m.Mentions, m.Attachments, json.RawMessage(m.Body),
		m.MentionRoom, m.Target, m.Emoji, m.Remove, m.Cluster,
	}
}
