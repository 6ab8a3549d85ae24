package tigerchat

import (
	"context"
	"maps"
	"time"
)

// blocksTimeout is how long new views wait for the first list, whose shard may be down while theirs is not.
const blocksTimeout = 2 * time.Second

// blockList has the users whose messages the views mark. The client's lock guards it.
type blockList struct {
	// users is replaced, and never changed.
	users   map[string]bool
	changed notifier
	// settled is nil before the first view, and is closed when views need no longer wait for the list.
	settled <-chan struct{}
}

// needBlocks starts to follow the list. The caller holds the lock of an open client.
func (c *Client) needBlocks() {
	if c.blocks.settled == nil {
		waiting, settle := context.WithCancel(c.ctx)
		c.blocks.settled = waiting.Done()
		c.workers.Go(func() { c.followBlocks(settle) })
	}
}

// followBlocks lists the blocks on each connection and after each change, until the client closes.
func (c *Client) followBlocks(settle func()) {
	for wasPushed := false; ; {
		conn, err := c.connection(c.ctx)
		if err != nil {
			return
		}
		c.mu.Lock()
		changed := c.blocks.changed.wait()
		c.mu.Unlock()
		timeout := time.AfterFunc(blocksTimeout, settle)
		// After a refusal, as by a server without blocks, the last list stays.
		if users, err := c.listBlocks(conn.ctx); err == nil {
			c.setBlocks(users, wasPushed)
			wasPushed = false
		}
		if timeout.Stop(); conn.ctx.Err() == nil {
			settle()
		}
		select {
		case <-changed:
			wasPushed = true
		case <-conn.ctx.Done():
		}
	}
}

// setBlocks takes a new list. After a push, an equal list may hide a block that has come and gone.
func (c *Client) setBlocks(users map[string]bool, wasPushed bool) {
	c.recent.put(viewKey{Kind: blocksKind}, recentView{Blocked: users})

	c.mu.Lock()
	defer c.mu.Unlock()
	hasChanged := wasPushed || !maps.Equal(users, c.blocks.users)
	c.blocks.users = users
	for timeline := range c.timelines {
		timeline.view.change(func() {
			timeline.state.setBlocked(users)
			isLoaded := timeline.state.epoch != 0 && !timeline.view.isCached
			if hasChanged && isLoaded && timeline.state.has(FeatureAccounts) {
				timeline.hasStaleReactions = true
			}
		})
		timeline.subscription.nudge()
	}
	for inbox := range c.inboxes {
		inbox.view.change(func() { inbox.blocked = users })
	}
}

func (c *Client) listBlocks(ctx context.Context) (map[string]bool, error) {
	users := map[string]bool{}
	// A push raises no floor, so a local read could miss its change.
	for query := (UserQuery{Limit: 1000, Consistency: Linearizable}); ; {
		page, err := c.Blocks(ctx, query)
		for _, user := range page.Users {
			users[user], query.After = true, user
		}
		if err != nil || !page.More || len(page.Users) == 0 {
			return users, err
		}
	}
}
