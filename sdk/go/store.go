package tigerchat

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"sync"
)

// Store keeps pending and failed messages, for one client at a time. It must be safe for concurrent use.
// An error in Put during [Client.Enqueue] goes to that caller. Any later error closes the client.
type Store interface {
	// Load returns all messages, in any order.
	Load(ctx context.Context) ([]Message, error)
	// Put adds a message, or replaces the one with its ID. A durable store returns only when that is on disk.
	Put(ctx context.Context, message Message) error
	Delete(ctx context.Context, id uint64) error
}

// ViewStore is a [Store] that also keeps recent views, so that the next client shows them while it is offline.
type ViewStore interface {
	Store
	// LoadViews returns all values by their keys. Both are opaque.
	LoadViews(ctx context.Context) (map[string][]byte, error)
	// PutViews adds or replaces these values, and deletes the keys whose value is nil.
	PutViews(ctx context.Context, views map[string][]byte) error
	// Scrub overwrites what is left of deleted data, if the store can. [Client.Logout] calls it, and so does a client
	// that has read its stored copies again, or has erased a message.
	Scrub(ctx context.Context) error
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

// storedEntry is the content of [Message.Wrapped].
type storedEntry struct {
	Message
	// Failure is nil while the entry is pending.
	Failure *Error `json:"failure,omitzero"`
	// IsReported means that the failure went to the [Pending] of a caller.
	IsReported bool `json:"reported,omitzero"`
}

// wrap returns the form for the store. An earlier SDK would send a failed message again, publish an edit, and apply a
// thread's marker to the room. It sends nothing for a Message with neither Body nor Read.
func (e storedEntry) wrap() Message {
	isThreadMarker := e.isMarker() && e.Parent != 0
	if e.Failure == nil && e.Method == "" && !isThreadMarker {
		return e.Message
	}

	// Strings and numbers always encode.
	encoded, _ := json.Marshal(e)
	return Message{ID: e.ID, Room: e.Room, Wrapped: string(encoded)}
}

func loadEntries(ctx context.Context, store Store) ([]storedEntry, error) {
	messages, err := store.Load(ctx)
	if err != nil {
		return nil, err
	}

	entries := map[uint64]storedEntry{}
	for _, message := range messages {
		var entry storedEntry
		if message.Wrapped == "" {
			entry.Message = message
		} else if err := json.Unmarshal([]byte(message.Wrapped), &entry); err != nil {
			return nil, fmt.Errorf("decoding entry %d: %w", message.ID, err)
		}
		entries[message.ID] = entry
	}

	// A crash may have interrupted a retry between its two writes.
	for _, entry := range entries {
		if entries[entry.Replaces].Failure != nil {
			if err := store.Delete(ctx, entry.Replaces); err != nil {
				return nil, err
			}
			delete(entries, entry.Replaces)
		}
	}
	return inOrder(entries), nil
}

// inOrder returns the values in the order of their ids.
func inOrder[V any](byID map[uint64]V) (values []V) {
	for _, id := range slices.Sorted(maps.Keys(byID)) {
		values = append(values, byID[id])
	}
	return values
}
