package tigerchat

import (
	"cmp"
	"encoding/json"
)

// epochsKept is how many of the most recently seen rooms are remembered at least. Twice as many are the most.
const epochsKept = 10_000

// epochs has the latest known epoch of each room, which tells it from other rooms of the same name. Zero means unknown.
// The client's lock guards it.
type epochs struct{ recent, older map[string]uint64 }

func (e *epochs) get(room string) uint64 { return cmp.Or(e.recent[room], e.older[room]) }

// learn keeps the higher epoch, which is that of the later room, so a late reply about an earlier one changes nothing.
func (e *epochs) learn(room string, epoch uint64) {
	if room == "" || epoch == 0 {
		return
	}
	if e.recent == nil {
		e.recent = map[string]uint64{}
	}
	if e.recent[room] = max(e.get(room), epoch); len(e.recent) >= epochsKept {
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
		Rooms []InboxRoom `json:"rooms"`
	}
	if json.Unmarshal(answer.result, &result) != nil {
		return
	}
	e.learn(cmp.Or(to.room, result.Room), result.Epoch)
	if method == "room_delete" {
		e.forget(to.room, result.Epoch)
	}
	for _, item := range result.Rooms {
		if item.Last != nil {
			e.learn(item.Room, item.Last.Epoch)
		}
	}
}

func (c *Client) knownEpoch(room string) uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.epochs.get(room)
}
