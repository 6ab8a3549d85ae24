package tigerchat

import (
	"context"

	"tigerchat/internal/wire"
)

// ReactionQuery selects a page of the reactions to a message.
type ReactionQuery struct {
	// Emoji is empty for all.
	Emoji string `json:"emoji,omitzero"`
	// After is that of the previous page.
	After       string      `json:"after,omitzero"`
	Limit       int         `json:"limit,omitzero"`
	Consistency Consistency `json:"consistency,omitzero"`
}

// ReactionPage is a page of the reactions to a message.
type ReactionPage = wire.ReactionPage

// UserReaction is a user with one of their emoji.
type UserReaction = wire.UserReaction

// Reactions returns a page of the reactions to a message, with their users. It needs [FeatureContent].
func (a API) Reactions(ctx context.Context, room string, seq uint64, query ReactionQuery) (ReactionPage, error) {
	return invoke[ReactionPage](ctx, a, "reactions", object{"room": room, "seq": seq}, query)
}
