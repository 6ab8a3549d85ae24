package tigerchat

import (
	"context"
	"iter"
)

// changesWaitMs is how long the server holds a request for news. It is well within the time of an attempt.
const changesWaitMs = 5000

// ChangesQuery says where [API.Changes] begins, and what it includes.
type ChangesQuery struct {
	// After is a stored [ChangePage.Cursor], "now", or "start", which is the default.
	After string `json:"after,omitzero"`
	// Prefix selects the rooms whose names begin with it.
	Prefix string `json:"prefix,omitzero"`
	// Limit is the most items of a page: 500 by default, and at most 1,000.
	Limit int `json:"limit,omitzero"`
	// Global lists the heads of global rooms in place of entries. It needs [FeatureGlobal].
	Global bool `json:"global,omitzero"`
}

// ChangePage is a page of the change stream.
type ChangePage struct {
	Items []Change `json:"items"`
	// Cursor is the position after the items. Store it together with their effects.
	Cursor string `json:"cursor"`
	// More means that further items may be there already.
	More bool `json:"more"`
	// Partial means that a shard has not answered. Its items come in a later page.
	Partial bool `json:"partial"`
}

// Change is an item of the change stream. It has one of Event, Gap, Trimmed, Deleted and Head.
type Change struct {
	Room  string `json:"room"`
	Epoch uint64 `json:"epoch,string"`
	Event *Event `json:"event,omitzero"`
	// Gap means that retention has removed entries before they were read.
	Gap *Removal `json:"gap,omitzero"`
	// Trimmed means that retention has removed entries that were read.
	Trimmed *Removal `json:"trimmed,omitzero"`
	Deleted bool     `json:"deleted,omitzero"`
	// Head is the room's last entry, with [ChangesQuery.Global].
	Head uint64 `json:"head,string,omitzero"`
}

// Removal asks a consumer to drop a room's entries before First.
type Removal struct {
	First uint64 `json:"first,string"`
}

// Changes follows the tenant's change stream, page by page. It needs a server token. Once it has caught up, it waits
// for news, and yields an empty page every few seconds. It ends with the first error that outlasts its retries.
func (a API) Changes(ctx context.Context, query ChangesQuery) iter.Seq2[ChangePage, error] {
	return func(yield func(ChangePage, error) bool) {
		for next, wait := query, 0; ; {
			page, err := invoke[ChangePage](ctx, a, "changes", object{"wait_ms": wait}, next)
			if !yield(page, err) || err != nil {
				return
			}
			next.After, wait = page.Cursor, changesWaitMs
			if page.More {
				wait = 0
			}
		}
	}
}
