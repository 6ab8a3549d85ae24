package tigerchat

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
)

// owner is the account that a client, an entry or a recent view belongs to. A zero field is unknown.
//
// Invariant: a client never sends or deletes what is known to belong to another account.
type owner struct {
	User   string `json:"user"`
	Tenant uint32 `json:"tenant"`
}

func (o owner) matches(other owner) bool {
	isSameUser := o.User == other.User || o.User == "" || other.User == ""
	return isSameUser && (o.Tenant == other.Tenant || o.Tenant == 0 || other.Tenant == 0)
}

func (o owner) String() string { return fmt.Sprintf("%q of tenant %d", o.User, o.Tenant) }

func (c *Client) knownOwner() owner {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.owner
}

// identify checks whose token a new connection has, before anything is sent on it.
func (c *Client) identify(ctx context.Context, conn *conn, token string) error {
	c.mu.Lock()
	expected := c.owner
	isNewToken := token != c.token
	isFirst := c.token == ""
	c.mu.Unlock()

	found := owner{User: conn.session.User}
	if isNewToken && found.matches(expected) {
		// The reply to connect does not name the tenant.
		raw, err := conn.roundTrip(ctx, nil, "whoami", target{}, object{})
		if err != nil {
			return conn.explain(err)
		}
		if err := json.Unmarshal(raw, &found); err != nil {
			return fmt.Errorf("decoding the reply to whoami: %w", err)
		}
	}

	switch {
	case !found.matches(expected):
		return fmt.Errorf("%w: %v instead of %v", ErrUserChanged, found, expected)
	case expected.User == "":
		c.adopt(found)
	}
	if isFirst {
		return c.outbox.claim(c.knownOwner())
	}
	return nil
}

// claim stores the owner of the entries that have none, so that no later user sends what this client leaves unsent.
// It runs before the first connection is used, so no lane is sending.
func (o *outbox) claim(account owner) error {
	if err := o.takeTurn(o.client.ctx); err != nil {
		return err
	}
	defer o.endTurn()

	o.mu.Lock()
	entries := slices.Concat(inOrder(o.messages), inOrder(o.markers))
	o.mu.Unlock()

	for _, p := range entries {
		if p.message.User != "" {
			continue
		}
		message := p.message.ownedBy(account)
		if err := o.put(o.client.ctx, storedEntry{Message: message}); err != nil {
			o.client.fail(fmt.Errorf("storing a message's owner: %w", err))
			return err
		}

		o.mu.Lock()
		p.message = message
		o.mu.Unlock()
	}
	return nil
}

// adopt makes the client this account's. It runs once, before the first connection is used.
func (c *Client) adopt(account owner) {
	c.outbox.adopt(account)
	c.recent.adopt(account)

	c.mu.Lock()
	defer c.mu.Unlock()
	c.owner = account
	c.blocks.users = c.recent.get(viewKey{Kind: blocksKind}).Blocked
}

// adopt reveals the account's failed entries, and leaves the entries of other accounts to the store.
func (o *outbox) adopt(account owner) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, entry := range o.unclaimed {
		if entry.owner().matches(account) {
			o.addFailed(entry)
			o.broadcast(entry.asFailed())
		}
	}
	o.unclaimed = nil

	isForeign := func(p *Pending) bool { return !p.message.owner().matches(account) }
	o.recovered = slices.DeleteFunc(o.recovered, isForeign)
	for _, l := range o.lanes {
		for _, p := range l.queue {
			if isForeign(p) {
				o.reportLocked(p, Receipt{}, ErrUserChanged)
			}
		}
		l.queue = slices.DeleteFunc(l.queue, isForeign)
	}
}

// Logout closes the client, and removes the user's pending entries, failed entries and recent views from it and from
// its store. With a store it needs to know the user, from [Config.User] or from a connection.
func (c *Client) Logout(ctx context.Context) error {
	c.Close()
	account := c.knownOwner()
	entries, err := loadEntries(ctx, c.config.Store)
	if err != nil {
		return fmt.Errorf("tigerchat: loading the outbox: %w", err)
	}

	hasOwner := func(entry storedEntry) bool { return entry.User != "" }
	if account.User == "" && (len(c.recent.unclaimed) > 0 || slices.ContainsFunc(entries, hasOwner)) {
		return errors.New("tigerchat: nothing was removed, because the client has never connected: set Config.User")
	}

	for _, entry := range entries {
		if entry.owner().matches(account) {
			if err := c.outbox.discard(entry.ID); err != nil {
				return err
			}
		}
	}
	c.outbox.cancelAll()
	return c.recent.clear(ctx)
}

// cancelAll ends the pending entries of a closed client.
func (o *outbox) cancelAll() {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, p := range slices.Concat(inOrder(o.messages), inOrder(o.markers)) {
		o.reportLocked(p, Receipt{}, ErrCanceled)
	}
	o.recovered = nil
	clear(o.lanes)
}
