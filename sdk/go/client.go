// Package tigerchat is the client for TigerChat. It stores each message once and delivers each message once, in order,
// across lost connections, failovers and restarts.
//
// [Dial] connects a user over WebSocket, and [NewAdmin] serves a backend over HTTP. Package backend mints tokens and
// verifies webhooks, and package filestore keeps the outbox and recent views on disk.
package tigerchat

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"net/url"
	"reflect"
	"strings"
	"sync"
	"time"
)

// TokenFunc returns a token. A client calls it when it has none, before its token expires, and after a refusal.
// It must return when ctx ends. If it fails, the client calls it again after a pause, or closes for [ErrLoggedOut].
//
// Before the first connection, three invalid or expired tokens close the client. After it, the client keeps asking.
// A revoked token closes it at once.
type TokenFunc func(ctx context.Context) (string, error)

// StaticToken always returns the same token. A client closes when that is no longer accepted.
func StaticToken(token string) TokenFunc { return staticToken(token).get }

type staticToken string

func (t staticToken) get(context.Context) (string, error) { return string(t), nil }

// isStatic reports whether f is from StaticToken. The values of one method share their code pointer.
func (f TokenFunc) isStatic() bool {
	return reflect.ValueOf(f).Pointer() == reflect.ValueOf(StaticToken("")).Pointer()
}

// Config configures a [Client]. Edges and Token are required.
type Config struct {
	// Edges are URLs such as "wss://chat.example.com". The client starts at a random one and tries them in turn.
	Edges []string
	Token TokenFunc
	// As is the user to connect as, for a server token. Empty means the token's own rights, so check a name that may
	// be missing. [Admin.As] has no such case: the server refuses an empty name.
	As string
	// User and TenantID name the account before the first connection. With User, the client shows that account's stored
	// views and failed messages while it is offline, and a token of another account closes it with [ErrUserChanged].
	User string
	// Store keeps pending and failed messages, and with User a [ViewStore] also keeps recent views. By default all
	// are in memory.
	Store Store
	// RecentViews is the number of timelines whose last page the client keeps, with the inbox, to show them at once.
	// The default is 20. A negative number keeps nothing.
	RecentViews int
	// OutboxLimit is the most messages that may be pending or failed, and separately the most read markers.
	// The default is 10,000.
	OutboxLimit int
	// Pipeline is the most messages in flight to one room. The default, 1, always keeps their order. More are faster,
	// and keep the order across lost connections, but a message that the server refuses temporarily, as a rate limit
	// does, can then be overtaken by those behind it.
	Pipeline int
	// TenantID is the number of the user's tenant, which the hash chain covers. The default is 1.
	TenantID uint32
	// HTTPClient makes the WebSocket handshake, searches and transfers files, for example with a private certificate
	// authority.
	HTTPClient *http.Client
}

// Status is the phase of a client's connection.
type Status string

// A client alternates between Connecting and Connected until it is Closed.
const (
	Connecting Status = "connecting"
	Connected  Status = "connected"
	Closed     Status = "closed"
)

// State is a snapshot of a client's connection.
type State struct {
	Status Status
	// Edge and Session belong to the current or last connection.
	Edge    string
	Session Session
	// Err is why the last connection or attempt ended, or why the client is closed.
	Err error
}

// Client is one user's connection, which it restores whenever it is lost. It is safe for concurrent use.
// Its methods wait for a connection, and retry until their context ends.
type Client struct {
	API
	config Config
	// ctx ends when the client closes, and its cause matches ErrClosed.
	ctx     context.Context
	cancel  context.CancelCauseFunc
	workers sync.WaitGroup
	outbox  *outbox
	recent  *recentViews
	// saver outlives the workers.
	saver sync.WaitGroup
	// tokenReplaced signals a call of SetToken.
	tokenReplaced chan struct{}

	// mu guards the fields below, the subscriptions, and the connection's tables.
	mu           sync.Mutex
	state        State
	stateChanged notifier
	conn         *conn
	features     []string
	owner        owner
	tokens       TokenFunc
	isBackground bool
	// token is the last one that an edge has accepted.
	token  string
	epochs epochs
	// formerClusters are the ids that the cluster had before its recoveries.
	formerClusters []string
	// cluster and floors keep reads from going back in time after a reconnect.
	cluster       string
	floors        map[uint32]uint64
	histories     histories
	subscriptions map[string][]*Subscription
	badges        badges
	blocks        blockList
	timelines     map[*Timeline]bool
	inboxes       map[*InboxView]bool
	roomViews     map[*roomFollower]bool
}

// New returns a client that connects in the background, so it also starts offline. ctx limits only the loading of the
// outbox. Call [Client.Close] when done.
func New(ctx context.Context, config Config) (*Client, error) {
	var err error
	if config.Edges, err = edgeURLs(config.Edges, "ws", "/v1/ws"); err != nil {
		return nil, err
	}
	if config.Token == nil {
		return nil, errors.New("tigerchat: the configuration has no Token")
	}
	if config.OutboxLimit < 0 || config.Pipeline < 0 {
		return nil, errors.New("tigerchat: OutboxLimit and Pipeline must not be negative")
	}
	config.OutboxLimit = cmp.Or(config.OutboxLimit, 10_000)
	config.Pipeline = cmp.Or(config.Pipeline, 1)
	config.TenantID = cmp.Or(config.TenantID, 1)
	if config.Store == nil {
		config.Store = new(MemoryStore)
	}
	stored, err := loadEntries(ctx, config.Store)
	if err != nil {
		return nil, fmt.Errorf("tigerchat: loading the outbox: %w", err)
	}
	recent, err := loadRecentViews(ctx, config)
	if err != nil {
		return nil, fmt.Errorf("tigerchat: loading the recent views: %w", err)
	}

	c := &Client{
		recent:        recent,
		tokens:        config.Token,
		tokenReplaced: make(chan struct{}, 1),
		roomViews:     map[*roomFollower]bool{},
		config:        config,
		state:         State{Status: Connecting},
		floors:        map[uint32]uint64{},
		subscriptions: map[string][]*Subscription{},
		badges:        badges{unreported: map[string]InboxChange{}, unread: map[string]int{}},
		timelines:     map[*Timeline]bool{},
		inboxes:       map[*InboxView]bool{},
	}
	c.API = API{transport: c, files: &fileCache{}}
	c.ctx, c.cancel = context.WithCancelCause(context.WithoutCancel(ctx))
	c.outbox = newOutbox(c, stored)
	if config.User != "" {
		c.adopt(owner{config.User, config.TenantID})
	}

	if recent.isDurable {
		loaded := recent.all()
		c.workers.Go(func() { c.refreshCopies(loaded) })
	}
	c.workers.Go(c.run)
	c.saver.Go(c.saveViews)
	return c, nil
}

// Dial is [New], and then waits until the client is connected or ctx ends.
func Dial(ctx context.Context, config Config) (*Client, error) {
	c, err := New(ctx, config)
	if err != nil {
		return nil, err
	}
	if _, err := c.connection(ctx); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// Close disconnects, and waits for the client's goroutines. Unacknowledged messages stay in the store: call
// [Client.Flush] first to wait for them. The error is always nil.
func (c *Client) Close() error {
	c.files.close()
	c.cancel(ErrClosed)
	c.saver.Wait()
	return nil
}

// fail closes the client because of an error that no retry can overcome.
func (c *Client) fail(err error) { c.cancel(fmt.Errorf("%w: %w", ErrClosed, err)) }

// State returns the current state of the connection.
func (c *Client) State() State {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.state
}

// States yields the current state and then each change, until the client is closed or ctx ends. A slow reader skips
// to the latest state.
func (c *Client) States(ctx context.Context) iter.Seq[State] {
	return func(yield func(State) bool) {
		for {
			c.mu.Lock()
			state, changed := c.state, c.stateChanged.wait()
			c.mu.Unlock()
			if !yield(state) || state.Status == Closed {
				return
			}
			select {
			case <-changed:
			case <-ctx.Done():
				return
			}
		}
	}
}

// wait blocks until ready is closed, ctx ends or the client closes.
func (c *Client) wait(ctx context.Context, ready <-chan struct{}) error {
	select {
	case <-ready:
		return nil
	case <-c.ctx.Done():
		return context.Cause(c.ctx)
	case <-ctx.Done():
	}
	if state := c.State(); state.Status == Connecting && state.Err != nil {
		return fmt.Errorf("%w; not connected: %v", context.Cause(ctx), state.Err)
	}
	return context.Cause(ctx)
}

// current returns the connection if there is a working one, and a channel that is closed when that may have changed.
func (c *Client) current() (*conn, <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.conn != nil && c.conn.ctx.Err() == nil {
		return c.conn, nil
	}
	return nil, c.stateChanged.wait()
}

func (c *Client) connection(ctx context.Context) (*conn, error) {
	for {
		conn, changed := c.current()
		if conn != nil {
			return conn, nil
		}
		if err := c.wait(ctx, changed); err != nil {
			return nil, err
		}
	}
}

func (c *Client) now(ctx context.Context) (time.Time, error) {
	conn, err := c.connection(ctx)
	if err != nil {
		return time.Time{}, err
	}
	return conn.now(), nil
}

// errTimeInDoubt ends a connection after every second refused key. The first may simply have aged.
var errTimeInDoubt = errors.New("the server's time must be read again")

func (c *Client) forgetTime() {
	if conn, _ := c.current(); conn != nil {
		conn.cancel(errTimeInDoubt)
	}
}

func (c *Client) httpClient() *http.Client { return cmp.Or(c.config.HTTPClient, http.DefaultClient) }

func (c *Client) attempt(ctx context.Context, call *call) (json.RawMessage, error) {
	conn, err := c.connection(ctx)
	if err := cmp.Or(err, context.Cause(ctx)); err != nil {
		return nil, err
	}
	members, err := call.prepare(conn.features)
	if err != nil {
		return nil, err
	}

	to := members.target(call.method)
	result, err := conn.roundTrip(ctx, conn.callSlots, call.method, to, members)
	if err == nil && call.method == string(MethodErase) {
		c.recent.erase(to.room, members.number("seq"))
	}
	return result, err
}

// edgeURLs gives each edge the scheme, with or without TLS, and the route.
func edgeURLs(edges []string, scheme, route string) ([]string, error) {
	if len(edges) == 0 {
		return nil, errors.New("tigerchat: the configuration has no Edges")
	}
	urls := make([]string, len(edges))
	for at, edge := range edges {
		// The errors do not quote the URL, because it may hold a secret.
		parsed, err := url.Parse(edge)
		if err != nil || parsed.Host == "" || parsed.User != nil || parsed.RawQuery != "" {
			return nil, fmt.Errorf("tigerchat: Edges[%d] must be a URL like wss://host:port, without password or query", at)
		}
		switch parsed.Scheme {
		case "ws", "http":
			parsed.Scheme = scheme
		case "wss", "https":
			parsed.Scheme = scheme + "s"
		default:
			return nil, fmt.Errorf("tigerchat: Edges[%d] must begin with ws, wss, http or https", at)
		}
		base := strings.TrimSuffix(parsed.Path, "/")
		parsed.Path = strings.TrimSuffix(strings.TrimSuffix(base, "/v1/ws"), "/v1/rpc") + route
		urls[at] = parsed.String()
	}
	return urls, nil
}

// wakeUp signals a channel that has space for one signal.
func wakeUp(wake chan<- struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}

// notifier is a condition variable that works in a select. Its owner's lock guards it.
type notifier struct{ next chan struct{} }

func (n *notifier) wait() <-chan struct{} {
	if n.next == nil {
		n.next = make(chan struct{})
	}
	return n.next
}

func (n *notifier) notify() {
	if n.next != nil {
		close(n.next)
		n.next = nil
	}
}

func takeAny[V any](items map[string]V) (key string, value V, found bool) {
	for key, value := range items {
		delete(items, key)
		return key, value, true
	}
	return key, value, false
}
