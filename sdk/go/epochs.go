package tigerchat

import (
	"cmp"
	"encoding/json"
)

// epochsKept is how many of the most recently seen rooms are remembered at least. Twice as many are the most.
const epochsKept = 10_000

// epochs has the latest known epoch of each room, which tells it from other rooms of the same name, and the newest entry
// of that room that the client was notified of. Zero means unknown. The client's lock guards it.
type epochs struct{ recent, older map[string]knownRoom }

type knownRoom struct{ epoch, head uint64 }

func (e *epochs) lookup(room string) knownRoom {
	if known, found := e.recent[room]; found {
		return known
	}
	return e.older[room]
}

func (e *epochs) get(room string) uint64 { return e.lookup(room).epoch }

// learn keeps the higher epoch, which is that of the later room, so a late reply about an earlier one changes nothing.
func (e *epochs) learn(room string, epoch, head uint64) {
	if room == "" || epoch == 0 && head == 0 {
		return
	}
	known := e.lookup(room)
	switch {
	case known.epoch == 0:
		known = knownRoom{epoch, cmp.Or(head, known.head)}
	case epoch > known.epoch:
		known = knownRoom{epoch, head}
	case epoch == known.epoch, epoch == 0:
		known.head = max(known.head, head)
	}
	e.put(room, known)
}

func (e *epochs) put(room string, known knownRoom) {
	if e.recent == nil {
		e.recent = map[string]knownRoom{}
	}
	if e.recent[room] = known; len(e.recent) >= epochsKept {
		e.recent, e.older = nil, e.recent
	}
}

// forget notes that the room with this epoch is gone. The epoch of its successor stays.
func (e *epochs) forget(room string, epoch uint64) {
	if e.get(room) == epoch {
		delete(e.recent, room)
		delete(e.older, room)
	}
}

func (e *epochs) onInboxChange(change InboxChange) {
	if change.Removed {
		e.put(change.Room, knownRoom{epoch: e.get(change.Room)})
	} else {
		e.learn(change.Room, 0, change.Head)
	}
}

func (e *epochs) onReply(method string, to target, answer reply) {
	if answer.err != nil {
		switch answer.err.Code {
		case ErrRoomUnknown:
			e.forget(to.room, cmp.Or(to.epoch, e.get(to.room)))
		case ErrEpochMismatch, ErrRoomDeleted:
			e.forget(to.room, to.epoch)
		}
		return
	}
	var result struct {
		Room  string      `json:"room"`
		Epoch uint64      `json:"epoch,string"`
		Head  uint64      `json:"head,string"`
		Rooms []InboxRoom `json:"rooms"`
	}
	if foreignReplyMethods[method] || json.Unmarshal(answer.result, &result) != nil {
		return
	}
	e.learn(cmp.Or(to.room, result.Room), result.Epoch, result.Head)
	if method == "room_delete" {
		e.forget(to.room, result.Epoch)
	}
	for _, item := range result.Rooms {
		e.learn(item.Room, cmp.Or(item.Last, &Event{}).Epoch, item.Head)
	}
}

func (c *Client) knownEpoch(room string) uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.epochs.get(room)
}
