package tigerchat

// The types and methods of FeatureGlobal.

import "context"

// Order is the order of a page of history.
type Order string

const (
	// OrderArrival is the order of [Event.Seq], and the default.
	OrderArrival Order = "arrival"
	// OrderMerged is the same in all regions of a global room. In any other room it equals [OrderArrival].
	OrderMerged Order = "merged"
)

// Origin says where an entry of a global room was written.
type Origin struct {
	Region string `json:"region"`
	// Seq is the entry's position in that region's copy.
	Seq uint64 `json:"seq,string"`
	// Stamp is that region's time, raised above the stamps of all entries that its copy had.
	Stamp UnixNano `json:"stamp,string"`
	// ID is the same in all regions. Sorting by it gives the merged order.
	ID string `json:"id"`
	// Superseded means that the entry has changed nothing in this copy. Do not apply it.
	Superseded bool `json:"superseded,omitzero"`
}

// Peer is another region of a global room.
type Peer struct {
	Region string `json:"region"`
	// Lag counts this copy's entries that the peer is not known to have, and LagMS is the age of the oldest.
	Lag      int64 `json:"lag"`
	LagMS    int64 `json:"lag_ms"`
	Detached bool  `json:"detached,omitzero"`
}

// Batch is the result of [API.Export].
type Batch struct {
	// Batch is what the peer imports, or empty if there is nothing. It contains users' messages.
	Batch string `json:"batch"`
	// Position is the peer's after the import. It is empty for a batch without entries.
	Position string `json:"position"`
	More     bool   `json:"more"`
	// Lag counts the entries that are not confirmed.
	Lag int64 `json:"lag"`
	// Gap means that entries have expired which the peer lacks.
	Gap bool `json:"gap"`
}

// Imported is the result of [API.Import].
type Imported struct {
	Commit
	// Position is where the next export continues.
	Position string `json:"position"`
	Imported int    `json:"imported"`
}

// Export reads a global room's entries after the position of the region to. With an empty position, the batch only
// asks that region for it. It needs a relay's token.
func (a API) Export(ctx context.Context, room, to, after string) (Batch, error) {
	params := object{"room": room, "to": to}
	if after != "" {
		params["after"] = after
	}
	return invoke[Batch](ctx, a, "export", params)
}

// Import adds another region's batch. It needs a relay's token. After a lost reply, it can fail with [ErrImportReplayed].
func (a API) Import(ctx context.Context, room, batch string) (Imported, error) {
	return invoke[Imported](ctx, a, "import", object{"room": room, "batch": batch})
}

// Confirm stores how far the region to has imported a room, which frees retention. It needs a relay's token.
func (a API) Confirm(ctx context.Context, room, to, position string) (Commit, error) {
	return invoke[Commit](ctx, a, "confirm", object{"room": room, "to": to, "position": position})
}
