package tigerchat

import (
	"context"
	"time"
)

type object = map[string]any

// OpenRoom returns a room, and creates it as an open room if it does not exist.
func (a API) OpenRoom(ctx context.Context, room string) (Room, error) {
	opened, err := invoke[Room](ctx, a, "room_open", object{"room": room})
	opened.Name = room
	return opened, err
}

// CreateRoom creates a room, or fails with [ErrRoomExists].
func (a API) CreateRoom(ctx context.Context, room string, description NewRoom) (Room, error) {
	if description.Regions == nil {
		// In JSON, the outer field hides the embedded one.
		description.Regions = description.RoomSettings.Regions
	}
	return invoke[Room](ctx, a, "room_create", object{"room": room}, description)
}

// OpenDirect returns the direct room of the caller and these users.
func (a API) OpenDirect(ctx context.Context, users ...string) (Room, error) {
	return invoke[Room](ctx, a, "direct_open", object{"users": users})
}

// UpdateRoom changes a room's settings.
func (a API) UpdateRoom(ctx context.Context, room string, settings RoomSettings) (Receipt, error) {
	return invoke[Receipt](ctx, a, "room_update", object{"room": room}, settings)
}

// DeleteRoom deletes a room. When the outcome is unknown, it retries only on a server that is known to list
// [FeatureConditions], because another could delete a new room of the same name. An [Admin] knows that only with
// [API.If]. After a temporary error such as [ErrOutcomeUnknown], check with [API.RoomInfo].
func (a API) DeleteRoom(ctx context.Context, room string) (Room, error) {
	return invoke[Room](ctx, a, "room_delete", object{"room": room})
}

// SignedReceipt returns a statement of an entry's chain value that a majority of the replicas has signed. With seq 0
// it is for the newest entry.
func (a API) SignedReceipt(ctx context.Context, room string, seq uint64) (SignedReceipt, error) {
	params := object{"room": room}
	if seq > 0 {
		params["seq"] = seq
	}
	return invoke[SignedReceipt](ctx, a, "receipt", params)
}

// RoomInfo returns a room's settings, and the caller's state in it.
func (a API) RoomInfo(ctx context.Context, room string) (RoomInfo, error) {
	return invoke[RoomInfo](ctx, a, "room_info", object{"room": room})
}

// SetMember adds a user to a room, or changes their role. [RoleBanned] bans them. The empty role adds a member,
// and keeps an existing role or ban.
func (a API) SetMember(ctx context.Context, room, user string, role Role) (Receipt, error) {
	return invoke[Receipt](ctx, a, "member_set", object{"room": room}, NewMember{user, role})
}

// Forever is the duration of a mute without end.
const Forever time.Duration = 1<<63 - 1

// Mute lets a user only read for a duration, rounded up to seconds, or [Forever]. Zero ends a mute.
func (a API) Mute(ctx context.Context, room, user string, duration time.Duration) (Receipt, error) {
	var muted any = duration > 0
	if duration > 0 && duration != Forever {
		muted = int64((duration-1)/time.Second + 1)
	}
	return invoke[Receipt](ctx, a, "member_set", object{"room": room, "user": user, "muted": muted})
}

// RemoveMember removes a user from a room, or lifts their ban.
func (a API) RemoveMember(ctx context.Context, room, user string) (Receipt, error) {
	return invoke[Receipt](ctx, a, "member_remove", object{"room": room, "user": user})
}

// Members returns a page of a room's members.
func (a API) Members(ctx context.Context, room string, query UserQuery) (MemberPage, error) {
	return invoke[MemberPage](ctx, a, "members", object{"room": room}, query)
}

// Presence returns a page of the users in a room. To follow them, use [SubscribeOptions.Presence].
func (a API) Presence(ctx context.Context, room string, query UserQuery) (PresencePage, error) {
	return invoke[PresencePage](ctx, a, "presence", object{"room": room}, query)
}

// History returns a page of a room or a thread.
func (a API) History(ctx context.Context, room string, query HistoryQuery) (HistoryPage, error) {
	return invoke[HistoryPage](ctx, a, "history", object{"room": room}, query)
}

// Edit gives one's own message a new body. Its mentions stay.
func (a API) Edit(ctx context.Context, room string, seq uint64, body any) (Receipt, error) {
	return invoke[Receipt](ctx, a, "edit", object{"room": room, "seq": seq, "body": body})
}

// Erase removes a message's body for everyone. With [FeatureEraseEntries], seq may also be another kind of entry.
func (a API) Erase(ctx context.Context, room string, seq uint64) (Receipt, error) {
	return invoke[Receipt](ctx, a, "erase", object{"room": room, "seq": seq})
}

// React adds a reaction to a message.
func (a API) React(ctx context.Context, room string, seq uint64, emoji string) (Receipt, error) {
	return invoke[Receipt](ctx, a, "react", object{"room": room, "seq": seq, "emoji": emoji})
}

// Unreact takes a reaction back.
func (a API) Unreact(ctx context.Context, room string, seq uint64, emoji string) (Receipt, error) {
	return invoke[Receipt](ctx, a, "react", object{"room": room, "seq": seq, "emoji": emoji, "remove": true})
}

// Inbox returns a page of the rooms in which the user is a member.
func (a API) Inbox(ctx context.Context, query InboxQuery) (InboxPage, error) {
	return invoke[InboxPage](ctx, a, "rooms", query)
}

// MarkRead moves the user's read marker forward to seq.
func (a API) MarkRead(ctx context.Context, room string, seq uint64) (ReadMarker, error) {
	return invoke[ReadMarker](ctx, a, "read", object{"room": room, "seq": seq})
}

// MarkAllRead moves the user's read marker to the room's head.
func (a API) MarkAllRead(ctx context.Context, room string) (ReadMarker, error) {
	return invoke[ReadMarker](ctx, a, "read", object{"room": room})
}

// MarkThreadRead moves the user's marker in the thread of a message forward to seq, which is a reply's [Event.Seq]. It
// needs [FeatureAttention].
func (a API) MarkThreadRead(ctx context.Context, room string, thread, seq uint64) (ReadMarker, error) {
	return invoke[ReadMarker](ctx, a, "read", object{"room": room, "thread": thread, "seq": seq})
}

// RevokeUser voids the signed tokens that a user has now. It needs a server token.
func (a API) RevokeUser(ctx context.Context, user string) (Revocation, error) {
	return invoke[Revocation](ctx, a, "revoke", object{"user": user})
}

// RevokeAll voids all current signed tokens of the tenant, including the caller's. It needs a server token.
func (a API) RevokeAll(ctx context.Context) (Revocation, error) {
	return invoke[Revocation](ctx, a, "revoke", object{"all": true})
}

// WhoAmI returns the user that the token names.
func (a API) WhoAmI(ctx context.Context) (Identity, error) { return invoke[Identity](ctx, a, "whoami") }

// ClusterStatus returns the shard's state as the edge knows it.
func (a API) ClusterStatus(ctx context.Context) (ClusterStatus, error) {
	return invoke[ClusterStatus](ctx, a, "status")
}

// Ping makes one round trip to the edge.
func (a API) Ping(ctx context.Context) error { return a.Call(ctx, "ping", nil, nil) }
