package tigerchat

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/coder/websocket"
)

const (
	// connectTimeout limits the token callback, and separately the handshake with the login.
	connectTimeout = 15 * time.Second
	// stableAfter is how long a connection must last to reset the backoff.
	stableAfter = time.Second
	// refusedTokensMax is how many tokens in a row may be refused before a client closes that has never
	// connected, or has a static token.
	refusedTokensMax = 3
	tokenBytesMax    = 16 << 10
	refreshPauseMin  = 250 * time.Millisecond
	// closeTokenExpired and the codes from closeFinal to 3999 are the edge's WebSocket close codes.
	closeTokenExpired    = 3005
	closeFinal           = 3500
	closeUnauthenticated = 3500
)

// credentials keeps a token across reconnects, so that a failed edge does not send all its clients to the backend.
// The goroutines that use it never run at the same time.
type credentials struct {
	token string
	// renewAt is zero if the token does not expire.
	renewAt time.Time
	// refusals counts the tokens refused since the last login.
	refusals int
}

func (k *credentials) accept(token string, lifetime time.Duration, expires bool) {
	*k = credentials{token: token}
	if expires {
		k.renewAt = time.Now().Add(max(lifetime*2/3, refreshPauseMin))
	}
}

// run connects again and again until the client closes.
func (c *Client) run() {
	var keys credentials
	var pauses backoff
	for edge := rand.N(len(c.config.Edges)); ; edge = (edge + 1) % len(c.config.Edges) {
		asked := time.Duration(0)
		conn, err := c.connect(c.config.Edges[edge], &keys)
		if conn != nil {
			if err == nil {
				err = c.serve(conn, c.config.Edges[edge], &keys)
				if time.Since(conn.since) > stableAfter {
					pauses = backoff{}
				}
			}
			conn.close(err)
			asked = conn.pause
		}
		c.judge(err, &keys)
		if c.ctx.Err() != nil {
			break
		}
		c.setDisconnected(Connecting, err)
		if sleep(c.ctx, max(asked, pauses.next())) != nil {
			break
		}
	}
	c.setDisconnected(Closed, context.Cause(c.ctx))
}

func (c *Client) setDisconnected(status Status, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.conn, c.state.Status, c.state.Err = nil, status, err
	c.stateChanged.notify()
}

// judge draws the consequences from the error that ended a connection or an attempt.
func (c *Client) judge(err error, keys *credentials) {
	var refusal *Error
	status := websocket.CloseStatus(err)
	switch {
	case errors.Is(err, ErrTokenRevoked):
		c.fail(err)
	case errors.Is(err, ErrUnauthenticated), errors.Is(err, ErrTokenExpired),
		status == closeTokenExpired, status == closeUnauthenticated:
		*keys = credentials{refusals: keys.refusals + 1}
		// A callback that has worked before is probably returning an error page or a cached token, and will recover.
		mayRecover := c.State().Session.User != "" && !c.tokenFunc().isStatic()
		if keys.refusals >= refusedTokensMax && !mayRecover && len(c.tokenReplaced) == 0 {
			c.fail(err)
		}
	case errors.Is(err, ErrClusterReplaced) && errors.As(err, &refusal):
		c.onReplaced(cmp.Or(refusal.Replacement, &Replacement{}))
	case errors.Is(err, ErrUserChanged), status >= closeFinal && status < 4000,
		errors.As(err, &refusal) && !refusal.Temporary:
		c.fail(err)
	}
}

// onReplaced keeps the floors that still hold. Each subscription sees the new id when it resumes.
func (c *Client) onReplaced(by *Replacement) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case len(by.Forks) > 0:
		// After a recovery or a restore, epochs are used again.
		c.epochs = epochs{}
		c.formerClusters, c.cluster = append(c.formerClusters, c.cluster), by.Cluster
		for _, fork := range by.Forks {
			if c.floors[fork.Shard] > fork.Op {
				c.floors[fork.Shard] = fork.Op
			}
		}
	case slices.Contains(c.formerClusters, by.Cluster):
		// This edge has yet to learn of the recovery.
	default:
		c.formerClusters, c.cluster, c.epochs = nil, "", epochs{}
		clear(c.floors)
	}
}

// SetToken replaces [Config.Token], and renews the login with it. The outbox, subscriptions and views stay. A token of
// another user closes the client with [ErrUserChanged]. token must not be nil.
func (c *Client) SetToken(token TokenFunc) {
	if token == nil {
		panic("tigerchat: SetToken needs a TokenFunc")
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.tokens = token
	wakeUp(c.tokenReplaced)
}

func (c *Client) tokenFunc() TokenFunc {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.tokens
}

// explain replaces the loss of a reply during the login with the reason for which the connection has ended.
func (c *conn) explain(err error) error {
	if c.ctx.Err() != nil && errors.Is(err, ErrOutcomeUnknown) {
		return context.Cause(c.ctx)
	}
	return err
}

func (c *Client) fetchToken(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	token, err := c.tokenFunc()(ctx)
	if errors.Is(err, ErrLoggedOut) {
		c.fail(err)
	}
	if err != nil {
		// Not wrapped: the callback's error must not be taken for the edge's.
		return "", fmt.Errorf("getting a token: %v", err)
	}
	if token == "" || len(token) > tokenBytesMax {
		// The edge would refuse the frame and not the token, which would close the client.
		return "", ErrUnauthenticated.because("the token has %d bytes, and must have 1 to %d", len(token), tokenBytesMax)
	}
	return token, nil
}

// connect dials and logs in. If the login fails it returns the connection too, for the caller to close.
func (c *Client) connect(edge string, keys *credentials) (*conn, error) {
	select {
	case <-c.tokenReplaced:
		*keys = credentials{}
	default:
	}
	if keys.token == "" || !keys.renewAt.IsZero() && time.Now().After(keys.renewAt) {
		token, err := c.fetchToken(c.ctx)
		if err != nil {
			return nil, err
		}
		keys.token, keys.renewAt = token, time.Time{}
	}
	ctx, cancel := context.WithTimeout(c.ctx, connectTimeout)
	defer cancel()
	conn, err := dial(ctx, c, edge)
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	c.badges.logins++
	login := object{"token": keys.token, "floors": maps.Clone(c.floors)}
	if c.cluster != "" {
		login["cluster"] = c.cluster
	}
	c.mu.Unlock()
	if c.config.As != "" {
		login["as"] = c.config.As
	}
	raw, err := conn.roundTrip(ctx, nil, "connect", target{}, login)
	if err != nil {
		return conn, conn.explain(err)
	}
	var session struct {
		Session
		// A slice in Session would keep programs from comparing it.
		Features []string `json:"features"`
	}
	if err := json.Unmarshal(raw, &session); err != nil {
		return conn, fmt.Errorf("decoding the reply to connect: %w", err)
	}
	conn.begin(session.Session, session.Features)
	if err := c.identify(ctx, conn, keys.token); err != nil {
		return conn, err
	}
	keys.accept(keys.token, session.ExpiresAt.Time().Sub(conn.now()), session.ExpiresAt != 0)
	return conn, nil
}

// serve uses a connection until it ends, and returns why it did.
func (c *Client) serve(conn *conn, edge string, keys *credentials) error {
	c.histories.noteLogin(conn.session.Cluster)
	c.mu.Lock()
	c.conn, c.cluster, c.features, c.token = conn, conn.session.Cluster, conn.features, keys.token
	c.state = State{Status: Connected, Edge: edge, Session: conn.session}
	for room := range c.subscriptions {
		conn.reconcile(room)
	}
	conn.refreshBadges()
	for timeline := range c.timelines {
		timeline.view.change(func() {
			timeline.state.setUser(conn.session.User)
			timeline.state.features = conn.features
		})
		timeline.view.retryNow()
	}
	for follower := range c.roomViews {
		follower.view.retryNow()
	}
	for inbox := range c.inboxes {
		inbox.view.change(func() { inbox.list.isStale = true })
	}
	c.stateChanged.notify()
	c.mu.Unlock()

	var refreshing sync.WaitGroup
	refreshing.Go(func() { c.refresh(conn, keys) })
	conn.watch()
	refreshing.Wait()
	return context.Cause(conn.ctx)
}

// refresh renews the token until the connection ends. If it keeps failing, the edge ends the connection at the expiry.
func (c *Client) refresh(conn *conn, keys *credentials) {
	var pauses backoff
	for pause := time.Until(keys.renewAt); ; {
		var due <-chan time.Time
		if !keys.renewAt.IsZero() {
			due = time.After(pause)
		}
		select {
		case <-due:
		case <-c.tokenReplaced:
			*keys = credentials{}
		case <-conn.ctx.Done():
			return
		}

		err := c.renew(conn, keys)
		switch {
		case err == nil:
			pause = time.Until(keys.renewAt)
			pauses = backoff{}
		case keys.token == "":
			// The client must not continue under a replaced token. The next login judges the new one.
			conn.cancel(fmt.Errorf("renewing the login: %v", err))
		default:
			pause = max(pauses.next(), refreshPauseMin)
			if refusal, ok := errors.AsType[*Error](err); ok {
				pause = max(pause, refusal.retryAfter())
			}
		}
	}
}

func (c *Client) renew(conn *conn, keys *credentials) error {
	token, err := c.fetchToken(conn.ctx)
	if err != nil {
		return err
	}
	raw, err := conn.roundTrip(conn.ctx, nil, "refresh", target{}, object{"token": token})
	if err != nil {
		return err
	}
	var identity Identity
	if err := json.Unmarshal(raw, &identity); err != nil {
		return err
	}

	keys.accept(token, identity.ExpiresAt.Time().Sub(conn.now()), identity.ExpiresAt != 0)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.token = token
	return nil
}
