package tigerchat

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"
)

// keyAheadMax is how far a key's time may be ahead of the commit of its message.
const keyAheadMax = time.Minute

// lane sends one room's messages in order. Its goroutine ends when it has none left.
//
// Invariant: a message is sent only under a key that is in the store, and its key is replaced only when the old one
// was not committed and never can be.
type lane struct {
	outbox *outbox
	laneID
	wake chan struct{}
	// queue has the messages that are not in flight. The outbox's lock guards it.
	queue []*Pending
	// window is the most messages in flight. It is 1 after a refusal, and grows with each success.
	window int
	pauses backoff
}

// laneID gives a room's read markers and changes their own lanes, so that they and its messages never wait for each other.
type laneID struct {
	room      string
	isMarkers bool
	isChanges bool
}

func (l *lane) windowMax() int {
	if l.isChanges {
		// A change that is overtaken would undo the later one.
		return 1
	}
	return l.outbox.client.config.Pipeline
}

type attempt struct {
	pending *Pending
	replied <-chan reply
	refusal *Error
}

func (l *lane) run() {
	client := l.outbox.client
	for !l.retire() {
		conn, err := client.connection(client.ctx)
		if err != nil {
			return
		}
		failed, err := l.send(conn)
		if err == nil {
			err = l.prepareRetry(conn, failed)
		}
		if err != nil {
			client.fail(err)
			return
		}
	}
}

func (l *lane) retire() bool {
	l.outbox.mu.Lock()
	defer l.outbox.mu.Unlock()
	if len(l.queue) == 0 {
		delete(l.outbox.lanes, l.laneID)
	}
	return len(l.queue) == 0
}

func (l *lane) take() *Pending {
	l.outbox.mu.Lock()
	defer l.outbox.mu.Unlock()
	if len(l.queue) == 0 {
		return nil
	}
	next := l.queue[0]
	l.queue[0], l.queue = nil, l.queue[1:]
	l.outbox.client.histories.bindLate(&next.message)
	return next
}

// send works through the queue until it is empty or a message needs a retry. It returns those messages once nothing is
// in flight.
func (l *lane) send(conn *conn) (failed []attempt, err error) {
	var flight []attempt
	for {
		for len(failed) == 0 && len(flight) < l.window && (len(flight) == 0 || len(flight[0].replied) == 0) {
			pending := l.take()
			if pending == nil {
				break
			}
			if pending.message.Key == "" && !l.isMarkers {
				if err := l.setKey(pending, newKey(conn.now())); err != nil {
					return nil, err
				}
			}
			replied, err := pending.sendOn(conn)
			if err != nil {
				l.outbox.finish(pending, Receipt{}, err)
				continue
			}
			flight = append(flight, attempt{pending: pending, replied: replied})
		}
		if len(flight) == 0 {
			return failed, nil
		}
		select {
		case <-l.wake:
		case answer := <-flight[0].replied:
			if !l.settle(flight[0].pending, answer) {
				failed = append(failed, attempt{pending: flight[0].pending, refusal: answer.err})
			}
			flight = flight[1:]
		}
	}
}

// sendOn sends an entry, with its epoch if the edge checks that.
func (p *Pending) sendOn(conn *conn) (<-chan reply, error) {
	message := p.message
	method := cmp.Or(string(message.Method), "publish")
	to := target{room: message.Room, needsFeature: message.Mentions != nil}
	if epoch := message.epoch(); epoch != nil && conn.has(FeatureConditions) {
		message.Epoch, to.epoch, to.needsFeature = epoch, *epoch, true
	} else if message.Epoch != nil {
		return nil, conditionsUnsupported(method)
	}
	switch {
	case message.Mentions != nil && !conn.has(FeaturePeople):
		return nil, featureUnsupported(FeaturePeople, method)
	case message.MentionRoom && !conn.has(FeatureAttention):
		return nil, featureUnsupported(FeatureAttention, method)
	case message.Method != "":
		return conn.start(context.Background(), conn.callSlots, method, to, message.wire())
	case !message.isMarker():
		return conn.start(context.Background(), conn.publishSlots, "publish", to, message.wire())
	case message.Read == 0:
		return nil, ErrMalformed.because("the store has kept neither Body nor Read")
	case message.Parent != 0 && !conn.has(FeatureAttention):
		// An earlier server would mark the whole room.
		return nil, featureUnsupported(FeatureAttention, "read")
	case p.toHeadOn == conn:
		message.Read = 0
	}
	return conn.start(context.Background(), conn.callSlots, "read", to, struct {
		Room    string  `json:"room"`
		Seq     uint64  `json:"seq,string,omitzero"`
		Epoch   *uint64 `json:"epoch,string,omitzero"`
		Thread  uint64  `json:"thread,string,omitzero"`
		Cluster string  `json:"cluster,omitzero"`
	}{message.Room, message.Read, message.Epoch, message.Parent, message.Cluster})
}

// settle finishes a message if the answer is its outcome.
func (l *lane) settle(pending *Pending, answer reply) bool {
	switch refusal := answer.err; {
	case refusal == nil:
		var receipt Receipt
		err := json.Unmarshal(answer.result, &receipt)
		if l.isMarkers {
			err = json.Unmarshal(answer.result, &pending.marker)
		}
		if pending.message.Method == MethodErase {
			l.outbox.client.recent.erase(l.room, pending.message.Target)
		}
		l.outbox.finish(pending, receipt, err)
		l.window, l.pauses = min(l.window+1, l.windowMax()), backoff{}
	case refusal.Temporary, refusal.Code == ErrKeyTooOld, refusal.Code == ErrKeyFromFuture:
		pending.uncertain = pending.uncertain || refusal.mayHaveCommitted()
		return false
	default:
		l.outbox.finish(pending, Receipt{}, refusal)
	}
	return true
}

// prepareRetry resolves refused keys, puts the messages back at the front of the queue, and pauses.
func (l *lane) prepareRetry(conn *conn, failed []attempt) error {
	var again []*Pending
	var pause time.Duration
	for _, attempt := range failed {
		isFinished := false
		if !attempt.refusal.Temporary {
			var err error
			if isFinished, err = l.resolveKey(attempt.pending, attempt.refusal); err != nil {
				return err
			}
		}
		if isFinished {
			continue
		}
		if !attempt.refusal.Temporary && attempt.pending.newKeys%2 == 0 && attempt.pending.message.Key == "" {
			conn.cancel(errTimeInDoubt)
		}
		again = append(again, attempt.pending)
		if pause == 0 && (attempt.refusal.Temporary || attempt.pending.newKeys > 1) {
			pause = l.pauses.after(attempt.refusal)
		}
	}
	if len(again) == 0 {
		return nil
	}
	l.outbox.mu.Lock()
	l.queue, l.window = append(again, l.queue...), 1
	for _, attempt := range failed {
		if attempt.refusal.Temporary && conn.ctx.Err() == nil {
			attempt.pending.delay = attempt.refusal
			l.outbox.announce(attempt.pending)
		}
	}
	l.outbox.mu.Unlock()
	// A lost connection ends the pause, because the reconnect has its own.
	sleep(conn.ctx, pause)
	return nil
}

// resolveKey handles a key that was refused for its time: it finishes the message, or drops the key for a new one.
func (l *lane) resolveKey(pending *Pending, refusal *Error) (isFinished bool, err error) {
	isAbsent := refusal.allowsNewKey(pending.uncertain)
	if !isAbsent && refusal.Code == ErrKeyTooOld {
		var found *Event
		found, isAbsent, err = l.search(pending.message)
		if errors.Is(err, ErrClosed) {
			return false, err
		}
		if errors.Is(err, ErrPositionAhead) {
			// A recovery has shortened the room during the search. The same key is sent again.
			return false, nil
		}
		if found != nil {
			receipt := Receipt{found.Commit, found.Seq, found.Epoch, found.Index, found.Time, found.Chain, true}
			l.outbox.finish(pending, receipt, nil)
			return true, nil
		}
	}
	if !isAbsent || pending.newKeys >= newKeysMax {
		l.outbox.finish(pending, Receipt{}, refusal)
		return true, nil
	}
	pending.uncertain, pending.newKeys = false, pending.newKeys+1
	// The store keeps the old key until the new one is made. That is safe, because it can only be refused again.
	l.outbox.mu.Lock()
	defer l.outbox.mu.Unlock()
	pending.message.Key = ""
	return false, nil
}

func (l *lane) setKey(pending *Pending, key string) error {
	client := l.outbox.client
	message := pending.message.ownedBy(client.knownOwner())
	message.Key = key
	if err := l.outbox.put(client.ctx, storedEntry{Message: message}); err != nil {
		return fmt.Errorf("storing a message's key: %w", err)
	}
	l.outbox.mu.Lock()
	defer l.outbox.mu.Unlock()
	pending.message.Key = key
	l.outbox.announce(pending)
	return nil
}

// search looks for a key in the history, up to the head of its first page: the key was refused before that, so it
// cannot commit later. isAbsent means that every entry that could have the key was seen.
func (l *lane) search(message Message) (found *Event, isAbsent bool, err error) {
	client, key := l.outbox.client, message.Key
	made, err := keyTime(key)
	if err != nil {
		return nil, false, err
	}
	since := UnixNano(max(made.Add(-keyAheadMax).UnixNano(), 1))
	page, err := client.History(client.ctx, l.room, HistoryQuery{SinceTime: since, Limit: 200, Consistency: Linearizable})
	user, epoch, head := client.State().Session.User, page.Epoch, page.Head
	// Another room of the same name tells nothing about the message, and must not get it under a new key.
	if wanted := message.epoch(); wanted != nil {
		epoch = *wanted
	}
	// Retention cannot have removed it if it has removed nothing, or has left an entry that is older than the key.
	isComplete := page.First <= 1 || page.Older
	for err == nil && page.Epoch == epoch {
		for at, event := range page.Messages {
			if event.Key == key && event.Author == user {
				return &page.Messages[at], false, nil
			}
		}
		if len(page.Messages) == 0 {
			return nil, isComplete && !page.Newer, nil
		}
		last := page.Messages[len(page.Messages)-1].Seq
		if last >= head {
			return nil, isComplete, nil
		}
		page, err = client.History(client.ctx, l.room, HistoryQuery{From: last + 1, Limit: 200})
	}
	return nil, false, err
}
