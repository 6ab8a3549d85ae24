package tigerchat

// A subscription's position, and what each entry or refusal means for it. The client's lock is held throughout.

import (
	"bytes"
	"cmp"
	"encoding/json"
)

func (s *Subscription) startOver() {
	// The position stays the old one until the new one is known, so that a restart reports this again.
	s.enqueue(Discontinuity{Reason: Restored})
	s.cursor, s.skipTo, s.checkedOn, s.markers = nil, 0, nil, markers{}
}

// request returns the parameters of subscribe that name this position for this session's edge.
func (s *Subscription) request(session Session) object {
	isUnconfirmed := s.cursor != nil && s.cursor.Cluster != session.Cluster
	if isUnconfirmed && s.cursor.Cluster != "" && session.Recoveries == 0 {
		s.startOver()
	}
	members := object{"room": s.room}
	if s.cursor != nil {
		since := Position{Epoch: s.cursor.Epoch, Seq: s.cursor.Seq}
		if isUnconfirmed && session.Recoveries > 0 {
			// With its cluster and chain value, the edge checks it against the recoveries.
			since = *s.cursor
			since.Uncounted = 0
		}
		if s.skipTo != 0 {
			since.Seq, since.Chain = s.skipTo, ""
		}
		members["since"] = since
	} else if s.options.Last > 0 {
		members["last"] = s.options.Last
	}
	return members
}

// attach notes that the position is valid on this connection. start is for a subscription that has none yet.
func (s *Subscription) attach(conn *conn, epoch, start uint64) {
	if s.cursor == nil {
		s.cursor = &Position{Seq: start}
	}
	s.cursor.Cluster, s.cursor.Epoch = conn.session.Cluster, epoch
	if len(s.queue) == 0 {
		s.delivered = *s.cursor
	}
	s.checkedOn, s.isOpen = conn, true
	s.changed.notify()
}

// confirmSkip reports skipped entries as expired, unless the room that has accepted the position still has them.
func (s *Subscription) confirmSkip(first uint64) {
	if s.skipTo != 0 && first > s.skipTo {
		s.jump(Retention, s.skipTo+1)
	}
	s.skipTo = 0
}

func (s *Subscription) jump(reason Reason, first uint64) {
	s.cursor.Seq, s.cursor.Chain, s.skipTo = first-1, "", 0
	if reason == Retention {
		s.cursor.Uncounted = 0
	}
	s.enqueue(Discontinuity{Reason: reason, First: first})
}

// onRefused handles a permanent error of subscribe, or a resync.
func (s *Subscription) onRefused(refusal *Error) {
	// A position that this cluster once confirmed can be unknown or beyond the head only if the room was deleted.
	isConfirmed := s.cursor != nil && s.cursor.Cluster != "" && s.cursor.Epoch != 0
	switch code := refusal.Code; {
	case code == ErrPositionGone && s.cursor != nil && refusal.Seq > max(s.cursor.Seq, s.skipTo)+1:
		if s.cursor.Epoch == 0 {
			s.skipTo = refusal.Seq - 1
		} else {
			s.jump(Retention, refusal.Seq)
		}
	case code == ErrPositionAhead && s.skipTo != 0:
		// The expired entries were those of an earlier room of this name.
		s.skipTo = 0
	case code == ErrPositionRetracted && s.skipTo != 0 && refusal.Seq > s.cursor.Seq:
		// The fork has lost only the retention that the subscription was about to skip.
		s.skipTo = 0
	case code == ErrPositionRetracted && s.cursor != nil && refusal.Seq > 0 && refusal.Seq <= s.cursor.Seq:
		s.markers = markers{}
		s.jump(Retracted, refusal.Seq)
	case (code == ErrPositionDiverged || code == ErrClusterReplaced) && s.cursor != nil:
		s.startOver()
	case code == ErrRoomDeleted, code == ErrEpochMismatch,
		isConfirmed && (code == ErrRoomUnknown || code == ErrPositionAhead):
		if s.cursor != nil {
			s.client.epochs.forget(s.room, s.cursor.Epoch)
		}
		s.enqueue(Discontinuity{Reason: Deleted})
		s.end(ErrRoomDeleted.asError())
	default:
		s.client.epochs.onReply("subscribe", target{room: s.room}, reply{err: refusal})
		s.end(refusal)
	}
}

// onEvent takes the stream's next entry, which may be a repeat for another subscription.
func (s *Subscription) onEvent(event *Event) {
	if event.Seq <= s.cursor.Seq {
		return
	}
	if s.options.Verify && (s.cursor.Chain != "" || event.Seq == 1) {
		if err := event.Verify(s.client.config.TenantID, s.room, s.cursor.Chain); err != nil {
			s.end(err)
			return
		}
	}
	if s.stream.hasSummaries && (event.Seq != s.cursor.counted()+1 || event.Kind == KindReaction) {
		s.cursor.leaveOut(event.Seq)
	}
	s.cursor.Seq, s.cursor.Chain = event.Seq, event.Chain
	if thread := s.options.Thread; thread != s.stream.thread && !event.concerns(thread) {
		return
	}
	if len(s.client.subscriptions[s.room]) > 1 {
		// The application may change what it receives.
		event = new(*event)
		event.Body = bytes.Clone(event.Body)
		if event.Origin != nil {
			event.Origin = new(*event.Origin)
		}
	}
	s.enqueue(event)
}

func (s *Subscription) onLive(live Live) {
	if s.stream.hasSummaries {
		s.cursor.leaveOut(live.Seq)
	} else if live.Seq > s.cursor.Seq {
		s.cursor.Seq, s.cursor.Chain = live.Seq, ""
	}
	s.liveOn = s.stream
	s.enqueue(live)
}

// concerns is the edge's filter for a thread.
func (e *Event) concerns(thread uint64) bool {
	if e.Kind == KindMessage {
		return e.Parent == thread
	}
	return cmp.Or(e.erasedSeq(), e.Parent) >= thread
}

// erasedSeq returns the entry that an erasure names, and zero for other kinds.
func (e *Event) erasedSeq() uint64 {
	var body struct {
		Erased uint64 `json:"erased,string"`
	}
	if e.Kind != KindErasure || json.Unmarshal(e.Body, &body) != nil {
		return 0
	}
	return body.Erased
}
