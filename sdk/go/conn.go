package tigerchat

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coder/websocket"
)

const (
	subprotocol = "tigerchat.v1.json"
	// frameBytesMax is above the largest page of history, even if each of its bytes is escaped.
	frameBytesMax = 8 << 20
	// silenceGrace is added to the ping interval, to give the silence after which a connection counts as dead.
	silenceGrace = 3 * time.Second
	// closeGrace is how long the reader may still look for the edge's reason after a write has failed.
	closeGrace = time.Second
)

type reply struct {
	result json.RawMessage
	err    *Error
}

type request struct {
	method string
	// done runs exactly once, with the client's lock held.
	done func(reply)
}

// conn is one WebSocket. Its reader handles replies and pushes in order, and never waits for the application.
type conn struct {
	client *Client
	socket *websocket.Conn
	// ctx ends with the connection, and its cause says why.
	ctx    context.Context
	cancel context.CancelCauseFunc
	loops  sync.WaitGroup
	frames atomic.Uint64
	wake   chan struct{}

	// begin sets these, before the connection is shared. The slots keep the client within the edge's limits.
	session      Session
	features     []string
	since        time.Time
	callSlots    chan struct{}
	publishSlots chan struct{}

	// The client's lock guards the rest. Slots and the number of subscriptions limit requests and unsent.
	lastID   uint64
	requests map[uint64]request
	unsent   [][]byte
	rooms    map[string]*wireRoom
	// needsPresence is set once the edge has refused "presence":"none", as an earlier server does.
	needsPresence bool
	// farewell is the last error without an id, which explains a close that follows.
	farewell *Error
	// pause is how long the edge has asked the client to stay away.
	pause time.Duration
}

func dial(ctx context.Context, client *Client, edge string) (*conn, error) {
	options := websocket.DialOptions{HTTPClient: client.config.HTTPClient, Subprotocols: []string{subprotocol}}
	socket, _, err := websocket.Dial(ctx, edge, &options)
	if err != nil {
		return nil, err
	}
	socket.SetReadLimit(frameBytesMax)
	c := &conn{
		client: client, socket: socket, wake: make(chan struct{}, 1),
		requests: map[uint64]request{}, rooms: map[string]*wireRoom{},
	}
	c.ctx, c.cancel = context.WithCancelCause(client.ctx)
	c.loops.Go(c.read)
	c.loops.Go(c.write)
	c.loops.Go(func() {
		// Closing the socket stops a blocked read or write.
		<-c.ctx.Done()
		socket.CloseNow()
	})
	return c, nil
}

func (c *conn) begin(session Session, features []string) {
	c.session, c.features, c.since = session, features, time.Now()
	calls := max(min(session.Limits.Questions, session.Limits.InFlight/2), 1)
	c.callSlots = make(chan struct{}, calls)
	c.publishSlots = make(chan struct{}, max(session.Limits.InFlight-calls, 1))
}

func (c *conn) has(feature string) bool { return slices.Contains(c.features, feature) }

// checkFeatures ends the connection if the edge has listed a feature before it knew its shard's release. Only a new
// login corrects the list.
func (c *conn) checkFeatures(neededFeature bool, refusal *Error) {
	if neededFeature && refusal != nil && refusal.Code == ErrUpgradePending && c.has(FeatureConditions) {
		c.cancel(refusal)
	}
}

// now estimates the server's time, whatever the local clock says.
func (c *conn) now() time.Time { return c.session.ServerTime.Time().Add(time.Since(c.since)) }

func (c *conn) close(cause error) {
	c.cancel(cause)
	c.loops.Wait()
}

func (c *conn) lost() *Error {
	return ErrOutcomeUnknown.because("the connection ended before the reply: %v", context.Cause(c.ctx))
}

// send queues a command. The caller holds the client's lock, and done may run before send returns.
func (c *conn) send(method string, encoded json.RawMessage, done func(reply)) {
	if c.ctx.Err() != nil {
		done(reply{err: c.lost()})
		return
	}
	c.lastID++
	name, _ := json.Marshal(method)
	frame := strconv.AppendUint(append(make([]byte, 0, len(encoded)+48), `{"id":`...), c.lastID, 10)
	frame = append(append(append(append(append(frame, ','), name...), ':'), encoded...), '}')
	// The edge closes the connection for a frame that is far too large, and would do so after each retry.
	if limit := c.session.Limits.Frame; limit > 0 && len(frame) > limit {
		done(reply{err: ErrFrameTooLarge.because("the command has %d bytes, and the limit is %d", len(frame), limit)})
		return
	}
	c.requests[c.lastID] = request{method, done}
	c.unsent = append(c.unsent, frame)
	wakeUp(c.wake)
}

// start sends a command once one of the slots is free. Exactly one reply arrives on the channel.
func (c *conn) start(ctx context.Context, slots chan struct{}, method string, to target, members any) (<-chan reply, error) {
	encoded, err := encode(members)
	if err != nil {
		return nil, err
	}
	if slots != nil {
		// The end of the connection frees every slot.
		select {
		case slots <- struct{}{}:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
	replied := make(chan reply, 1)
	c.client.mu.Lock()
	defer c.client.mu.Unlock()
	c.send(method, encoded, func(answer reply) {
		if slots != nil {
			<-slots
		}
		c.client.epochs.onReply(method, to, answer)
		c.checkFeatures(to.needsFeature, answer.err)
		replied <- answer
	})
	return replied, nil
}

func (c *conn) roundTrip(
	ctx context.Context, slots chan struct{}, method string, to target, members any,
) (json.RawMessage, error) {
	replied, err := c.start(ctx, slots, method, to, members)
	if err != nil {
		return nil, err
	}
	select {
	case answer := <-replied:
		if answer.err != nil {
			return nil, answer.err
		}
		return answer.result, nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

func (c *conn) write() {
	for {
		select {
		case <-c.wake:
		case <-c.ctx.Done():
			return
		}
		c.client.mu.Lock()
		frames := c.unsent
		c.unsent = nil
		c.client.mu.Unlock()
		for _, frame := range frames {
			if err := c.socket.Write(context.Background(), websocket.MessageText, frame); err != nil {
				sleep(c.ctx, closeGrace)
				c.cancel(err)
				return
			}
		}
	}
}

func (c *conn) read() {
	var err error
	for err == nil {
		var frame []byte
		if _, frame, err = c.socket.Read(context.Background()); err == nil {
			c.frames.Add(1)
			err = c.receive(frame)
		}
	}
	c.client.mu.Lock()
	defer c.client.mu.Unlock()
	if c.farewell != nil {
		err = fmt.Errorf("%w (%w)", c.farewell, err)
	}
	c.cancel(err)
	lost := c.lost()
	for id, request := range c.requests {
		delete(c.requests, id)
		request.done(reply{err: lost})
	}
}

// watch returns when the connection has ended, and ends it if the edge stays silent in spite of pings.
func (c *conn) watch() {
	interval := max(time.Duration(c.session.PingMS)*time.Millisecond, time.Second)
	seen, silence := c.frames.Load(), time.Duration(0)
	for sleep(c.ctx, interval/2) == nil {
		if frames := c.frames.Load(); frames != seen {
			seen, silence = frames, 0
			continue
		}
		if silence += interval / 2; silence >= interval+silenceGrace {
			c.cancel(errors.New("the edge does not answer pings"))
			return
		}
		c.client.mu.Lock()
		c.send("ping", json.RawMessage("{}"), func(reply) {})
		c.client.mu.Unlock()
	}
}

type push struct {
	Room          string         `json:"room"`
	Event         *Event         `json:"event"`
	Signal        *Signal        `json:"signal"`
	Presence      *Presence      `json:"presence"`
	PresenceCount *PresenceCount `json:"presence_count"`
	RoomChanged   *InboxChange   `json:"room_changed"`
	Marker        *Marker        `json:"marker"`
	ThreadRead    *ThreadRead    `json:"thread_read"`
	BlocksChanged *struct{}      `json:"blocks_changed"`
	Live          *struct {
		Commit
		Live
	} `json:"live"`
	Summary *struct {
		Commit
		Summary
	} `json:"summary"`
	Resync *struct {
		Code  Code   `json:"code"`
		First uint64 `json:"first,string"`
	} `json:"resync"`
	GoingAway *struct {
		DelayMS  uint32 `json:"delay_ms"`
		JitterMS uint32 `json:"jitter_ms"`
	} `json:"going_away"`
}

// receive handles one frame. An error ends the connection.
func (c *conn) receive(text []byte) error {
	var frame struct {
		ID    uint64 `json:"id"`
		Error *Error `json:"error"`
		Push  *push  `json:"push"`
		// Publish spares the most frequent reply a second pass.
		Publish json.RawMessage `json:"publish"`
	}
	if err := json.Unmarshal(text, &frame); err != nil {
		return fmt.Errorf("decoding a frame: %w", err)
	}
	c.client.mu.Lock()
	defer c.client.mu.Unlock()
	request, isReply := c.requests[frame.ID]
	switch {
	case frame.Push != nil:
		return c.onPush(frame.Push)
	case frame.Error != nil && frame.ID == 0:
		c.farewell, c.pause = frame.Error, max(c.pause, frame.Error.retryAfter())
	case isReply:
		result := frame.Publish
		if frame.Error == nil {
			var members params
			if result == nil && json.Unmarshal(text, &members) == nil {
				result = members[request.method]
			}
			var positions struct {
				Commit
				Ops []Commit `json:"ops"`
			}
			if err := json.Unmarshal(result, &positions); err != nil {
				return fmt.Errorf("decoding the reply to %s: %w", request.method, err)
			}
			c.client.raiseFloor(positions.Commit)
			for _, commit := range positions.Ops {
				c.client.raiseFloor(commit)
			}
		}
		delete(c.requests, frame.ID)
		request.done(reply{result, frame.Error})
	}
	return nil
}

func (c *Client) raiseFloor(commit Commit) {
	if commit.Op > c.floors[commit.Shard] {
		c.floors[commit.Shard] = commit.Op
	}
}

func (c *conn) onPush(push *push) error {
	switch {
	case push.GoingAway != nil:
		jitter := rand.N(time.Duration(push.GoingAway.JitterMS)*time.Millisecond + 1)
		c.pause = time.Duration(push.GoingAway.DelayMS)*time.Millisecond + jitter
		return ErrGoingAway.asError()
	case push.RoomChanged != nil:
		push.RoomChanged.Room = push.Room
		c.client.onInboxChange(*push.RoomChanged)
	case push.ThreadRead != nil:
		c.onThreadRead(push.Room, *push.ThreadRead)
	case push.BlocksChanged != nil:
		c.client.blocks.changed.notify()
	default:
		if push.Event != nil {
			c.client.files.onEvent(push.Room, push.Event)
			c.client.raiseFloor(push.Event.Commit)
			c.client.epochs.learn(push.Room, push.Event.Epoch, push.Event.Seq)
			if erased := push.Event.erasedSeq(); erased != 0 {
				c.client.recent.erase(push.Room, erased)
			}
		}
		if push.Live != nil {
			c.client.raiseFloor(push.Live.Commit)
		}
		if push.Summary != nil {
			c.client.raiseFloor(push.Summary.Commit)
		}
		c.onRoomPush(push)
	}
	return nil
}
