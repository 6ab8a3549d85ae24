package tigerchat

import (
	"encoding/json"
	"strings"
	"time"
)

// UnixNano is a time in nanoseconds since 1970.
type UnixNano int64

// Time converts t.
func (t UnixNano) Time() time.Time { return time.Unix(0, int64(t)) }

// UnixMilli is a time in milliseconds since 1970.
type UnixMilli int64

// Time converts t.
func (t UnixMilli) Time() time.Time { return time.UnixMilli(int64(t)) }

// Kind is the kind of a room's entry. Skip kinds that you do not know.
type Kind uint8

// The kinds of entries.
const (
	KindMessage Kind = iota + 1
	KindErasure
	KindEdit
	KindReaction
	KindMember
	KindRoom
	// KindHandshake is a step in which the devices of an encrypted room agree on keys.
	KindHandshake
)

// RoomKind decides who may enter a room.
type RoomKind string

// The kinds of rooms.
const (
	RoomOpen    RoomKind = "open"
	RoomPrivate RoomKind = "private"
	RoomDirect  RoomKind = "direct"
)

// Role is a user's standing in a room.
type Role string

// The roles, from the fewest rights to the most.
const (
	RoleNone      Role = "none"
	RoleBanned    Role = "banned"
	RoleReader    Role = "reader"
	RoleMember    Role = "member"
	RoleModerator Role = "moderator"
	RoleOwner     Role = "owner"
)

// Consistency is how fresh a read must be.
type Consistency string

const (
	// Local sees at least what this client has seen. It is the default of [Client].
	Local Consistency = "local"
	// Linearizable sees everything that anyone had seen before the read. It is the default of [Admin].
	Linearizable Consistency = "linearizable"
)

// Commit is a position in a shard's log.
type Commit struct {
	Op    uint64 `json:"op,string"`
	Shard uint32 `json:"shard"`
}

// Event is an entry of a room: a message, or a change.
type Event struct {
	Commit
	Seq    uint64   `json:"seq,string"`
	Epoch  uint64   `json:"epoch,string"`
	Index  uint32   `json:"index"`
	Time   UnixNano `json:"time,string"`
	Author string   `json:"author"`
	Key    string   `json:"key"`
	Kind   Kind     `json:"kind"`
	// Parent is the message that this entry replies to, edits or reacts to.
	Parent      uint64 `json:"parent,string,omitzero"`
	ThreadSeq   uint64 `json:"thread_seq,string,omitzero"`
	Chain       string `json:"chain"`
	Salt        string `json:"salt,omitzero"`
	ContentType string `json:"content_type"`
	// Body has the bytes that were sent. An erased entry of any kind has none, and has the digest Content instead.
	Body    json.RawMessage `json:"body,omitzero"`
	Erased  bool            `json:"erased,omitzero"`
	Content string          `json:"content,omitzero"`
	// Origin is set only in a global room.
	Origin *Origin `json:"origin,omitzero"`

	// Replies and LastReply are set only in history.
	Replies   uint64 `json:"replies,string,omitzero"`
	LastReply uint64 `json:"last_reply,string,omitzero"`
	// Edited and Reactions are set only with [HistoryQuery.Current], and in the inbox.
	Edited    *Edited    `json:"edited,omitzero"`
	Reactions []Reaction `json:"reactions,omitzero"`
	// Mentioned means that the message, or the message that this entry edits, mentions the reader.
	Mentioned bool `json:"mentioned,omitzero"`
	// UnreadReplies is set only with [HistoryQuery.Current], and is at most 100.
	UnreadReplies int `json:"unread_replies,omitzero"`
}

// Edited names a message's latest edit.
type Edited struct {
	Seq  uint64   `json:"seq,string"`
	Time UnixNano `json:"time,string"`
}

// Reaction counts the users who reacted to a message with one emoji.
type Reaction struct {
	Emoji string `json:"emoji"`
	Count int    `json:"count"`
	Own   bool   `json:"own"`
}

var variationSelectors = strings.NewReplacer("\uFE0E", "", "\uFE0F", "")

// EmojiKey returns the form in which reactions are compared: emoji that differ only by U+FE0E or U+FE0F are one.
func EmojiKey(emoji string) string { return variationSelectors.Replace(emoji) }

// Receipt says where an entry was stored.
type Receipt struct {
	Commit
	Seq   uint64   `json:"seq,string"`
	Epoch uint64   `json:"epoch,string"`
	Index uint32   `json:"index"`
	Time  UnixNano `json:"time,string"`
	Chain string   `json:"chain"`
	// Duplicate means that an earlier attempt stored it, or that the request changed nothing.
	Duplicate bool `json:"duplicate"`
}

// Room is the result of opening, creating or deleting a room.
type Room struct {
	Commit
	Name  string `json:"room"`
	Epoch uint64 `json:"epoch,string"`
	Head  uint64 `json:"head,string"`
	// Chain is the chain value at the head. Only OpenRoom sets it.
	Chain string `json:"chain"`
	// Duplicate means that an earlier attempt of DeleteRoom had this result.
	Duplicate bool `json:"duplicate,omitzero"`
}

// RoomSettings are the settings to give a room. A nil field changes nothing: write Title: new("Team").
type RoomSettings struct {
	Title *string `json:"title,omitzero"`
	// Meta is any JSON of up to 1 KiB. `null` removes it.
	Meta            json.RawMessage `json:"meta,omitzero"`
	SlowModeSeconds *uint32         `json:"slow_mode,omitzero"`
	RetainBytes     *uint64         `json:"retain_bytes,string,omitzero"`
	RetainUntilRead *bool           `json:"retain_until_read,omitzero"`
	// Immutable cannot be turned off again.
	Immutable bool `json:"immutable,omitzero"`
	// Detach removes a region from a global room permanently, and Home replaces a detached home. Only [API.UpdateRoom]
	// takes them.
	Detach string `json:"detach,omitzero"`
	Home   string `json:"home,omitzero"`
	// Regions adds regions to a global room in [API.UpdateRoom]. It lists the new regions, and all that are attached.
	Regions []string `json:"regions,omitempty"`
}

// NewRoom describes a room to create. It is private by default.
type NewRoom struct {
	RoomSettings
	Kind    RoomKind    `json:"kind,omitzero"`
	Members []NewMember `json:"members,omitzero"`
	// Regions makes it a global room of this cluster's region and some of its peers. It needs [FeatureGlobal].
	Regions []string `json:"regions,omitempty"`
	// Encrypted makes a private room end-to-end encrypted. This package cannot read or write its messages.
	Encrypted bool `json:"encrypted,omitzero"`
	// SkipBlocked leaves out the members who have blocked the caller. It needs [FeatureAccounts].
	SkipBlocked bool `json:"skip_blocked,omitzero"`
}

// NewMember is a first member of a room. The default role is [RoleMember].
type NewMember struct {
	User string `json:"user"`
	Role Role   `json:"role,omitzero"`
}

// Standing is a user's state in a room.
type Standing struct {
	Role  Role `json:"role"`
	Muted bool `json:"muted"`
	// MutedUntil is zero for a mute without end.
	MutedUntil UnixMilli `json:"muted_until,string"`
	// Read is the user's read marker.
	Read uint64 `json:"read,string"`
}

// SignedReceipt proves an entry's chain value. Save it as JSON, and check it with `tigerchat verify`.
type SignedReceipt struct {
	Cluster    string `json:"cluster"`
	Shard      uint32 `json:"shard"`
	Tenant     uint32 `json:"tenant"`
	Room       string `json:"room"`
	Epoch      uint64 `json:"epoch,string"`
	Seq        uint64 `json:"seq,string"`
	Chain      string `json:"chain"`
	Signatures []struct {
		Replica   uint16 `json:"replica"`
		Key       string `json:"key"`
		Signature string `json:"signature"`
	} `json:"signatures"`
}

// RoomInfo has a room's settings, and the caller's state in it.
type RoomInfo struct {
	Commit
	Standing
	Kind            RoomKind        `json:"kind"`
	Title           string          `json:"title"`
	Meta            json.RawMessage `json:"meta"`
	SlowModeSeconds uint32          `json:"slow_mode"`
	RetainBytes     uint64          `json:"retain_bytes,string"`
	RetainUntilRead bool            `json:"retain_until_read"`
	Immutable       bool            `json:"immutable"`
	Epoch           uint64          `json:"epoch,string"`
	First           uint64          `json:"first,string"`
	Head            uint64          `json:"head,string"`
	Unread          int             `json:"unread"`
	// Mentions counts the unread messages that mention the user.
	Mentions int  `json:"mentions,omitzero"`
	Hidden   bool `json:"hidden,omitzero"`
	Silenced bool `json:"silenced,omitzero"`
	// Notify is [NotifyMentions] or [NotifyNone], and empty if the room notifies of all messages.
	Notify string `json:"notify,omitzero"`
	// FirstMention is the first unread message that mentions the user, or zero.
	FirstMention uint64 `json:"first_mention,string,omitzero"`
	// The rest is for a global room. Region is this cluster's, and Detached means that it has been removed from the room.
	Region    string `json:"region,omitzero"`
	Home      string `json:"home,omitzero"`
	Peers     []Peer `json:"peers,omitzero"`
	Detached  bool   `json:"detached,omitzero"`
	Encrypted bool   `json:"encrypted,omitzero"`
	// Basis is the latest fence of an encrypted room.
	Basis uint64 `json:"basis,string,omitzero"`
	// DeletedUsers counts the users of a direct room who have been deleted.
	DeletedUsers int `json:"deleted_users,omitzero"`
}

// HistoryQuery selects a page of history. Give at most one position, or both times; without any, the page has the
// newest entries.
type HistoryQuery struct {
	From      uint64   `json:"from,string,omitzero"`
	Before    uint64   `json:"before,string,omitzero"`
	Around    uint64   `json:"around,string,omitzero"`
	SinceTime UnixNano `json:"since_time,string,omitzero"`
	UntilTime UnixNano `json:"until_time,string,omitzero"`
	// Limit is 50 by default, and at most 200.
	Limit int `json:"limit,omitzero"`
	// Thread pages through the replies to this message. Positions are then [Event.ThreadSeq] values.
	Thread uint64 `json:"thread,string,omitzero"`
	// Current returns only messages, each with its latest body and its reactions.
	Current     bool        `json:"current,omitzero"`
	Consistency Consistency `json:"consistency,omitzero"`
	Order       Order       `json:"order,omitzero"`
	// After is a position for [OrderMerged]: the page follows this entry. It needs [FeatureGlobal].
	After uint64 `json:"after,string,omitzero"`
	// AroundUnread is a position: the user's read marker, or that in Thread. It needs [FeatureAttention].
	AroundUnread bool `json:"around_unread,omitzero"`
	// Replies, if false, lists only messages without a parent, and implies Current. It needs [FeatureAttention].
	Replies *bool `json:"replies,omitzero"`
}

// HistoryPage is an ascending range of a room. It may be shorter than the limit even if there is more.
type HistoryPage struct {
	Commit
	Messages []Event `json:"messages"`
	Older    bool    `json:"older"`
	Newer    bool    `json:"newer"`
	Epoch    uint64  `json:"epoch,string"`
	First    uint64  `json:"first,string"`
	Head     uint64  `json:"head,string"`
	Chain    string  `json:"chain"`
	// From and To are the positions that a page with [HistoryQuery.Current] covers.
	From   uint64       `json:"from,string"`
	To     uint64       `json:"to,string"`
	Thread *ThreadRange `json:"thread"`
	// Read is the member's marker, with [HistoryQuery.AroundUnread].
	Read uint64 `json:"read,string,omitzero"`
}

// ThreadRange has the first and last [Event.ThreadSeq] of a thread.
type ThreadRange struct {
	Parent uint64 `json:"parent,string"`
	First  uint64 `json:"first,string"`
	Head   uint64 `json:"head,string"`
}

// UserQuery selects a page of users, in the order of their names.
type UserQuery struct {
	After       string      `json:"after,omitzero"`
	Limit       int         `json:"limit,omitzero"`
	Consistency Consistency `json:"consistency,omitzero"`
}

// Member is a user with a role, a ban or a mute in a room.
type Member struct {
	Standing
	User string `json:"user"`
}

// MemberPage is a page of a room's members.
type MemberPage struct {
	Commit
	Members []Member `json:"members"`
	More    bool     `json:"more"`
	Count   int      `json:"count"`
}

// PresencePage is a page of the users who are subscribed to a room.
type PresencePage struct {
	Users []string `json:"users"`
	More  bool     `json:"more"`
	// Count is set if the query has After or Limit.
	Count int `json:"count"`
}

// InboxQuery selects a page of the user's rooms, the most recently active first.
type InboxQuery struct {
	Before      UnixNano    `json:"before,string,omitzero"`
	Limit       int         `json:"limit,omitzero"`
	Consistency Consistency `json:"consistency,omitzero"`
	// Hidden lists the hidden rooms in place of the others.
	Hidden bool `json:"hidden,omitzero"`
}

// InboxPage is a page of the user's rooms. If there are More, continue with Before.
type InboxPage struct {
	Commit
	Rooms []InboxRoom `json:"rooms"`
	// Unread is the sum over all of the user's rooms, except hidden and silenced ones.
	Unread int      `json:"unread"`
	More   bool     `json:"more"`
	Before UnixNano `json:"before,string"`
	// Partial means that a shard of the tenant did not answer, so its rooms are missing. Ask again later.
	Partial bool `json:"partial"`
	// Mentions is a sum like Unread.
	Mentions int `json:"mentions,omitzero"`
}

// InboxRoom is a room in which the user is a member.
type InboxRoom struct {
	Standing
	Room   string   `json:"room"`
	Kind   RoomKind `json:"kind"`
	Title  string   `json:"title"`
	Time   UnixNano `json:"time,string"`
	Head   uint64   `json:"head,string"`
	Unread int      `json:"unread"`
	Last   *Event   `json:"last"`
	// Users are all users of a direct room, sorted. It is nil for other rooms, and without [FeatureDirectUsers]. The
	// pointer keeps the type comparable.
	Users *[]string `json:"users,omitzero"`
	// Mentions counts the unread messages that mention the user.
	Mentions int  `json:"mentions,omitzero"`
	Hidden   bool `json:"hidden,omitzero"`
	Silenced bool `json:"silenced,omitzero"`
	// Notify is [NotifyMentions] or [NotifyNone], and empty if the room notifies of all messages.
	Notify string `json:"notify,omitzero"`
	// FirstMention is the first unread message that mentions the user, or zero.
	FirstMention uint64 `json:"first_mention,string,omitzero"`
	// LastBlocked means that the user has blocked the author of Last. Only an [InboxView] sets it.
	LastBlocked bool `json:"last_blocked,omitzero"`
	Encrypted   bool `json:"encrypted,omitzero"`
	// DeletedUsers counts the users of a direct room who have been deleted.
	DeletedUsers int `json:"deleted_users,omitzero"`
	// Meta is nil if the room has none. The pointer keeps the type comparable.
	Meta *json.RawMessage `json:"meta,omitzero"`
}

// InboxChange is the user's new state in a room of their inbox. One that becomes hidden is Removed and Hidden.
type InboxChange struct {
	Standing
	Room    string `json:"room"`
	Head    uint64 `json:"head,string"`
	Unread  int    `json:"unread"`
	Removed bool   `json:"removed"`
	// Mentions counts the unread messages that mention the user.
	Mentions int  `json:"mentions,omitzero"`
	Hidden   bool `json:"hidden,omitzero"`
	Silenced bool `json:"silenced,omitzero"`
	// Notify is [NotifyMentions] or [NotifyNone], and empty if the room notifies of all messages.
	Notify string `json:"notify,omitzero"`
	// FirstMention is the first unread message that mentions the user, or zero.
	FirstMention uint64 `json:"first_mention,string,omitzero"`
}

// ReadMarker is how far the user has read a room.
type ReadMarker struct {
	Commit
	Seq    uint64 `json:"seq,string"`
	Unread int    `json:"unread"`
	// Thread is the parent, if Seq and Unread are those of a thread.
	Thread uint64 `json:"thread,string,omitzero"`
}

// Revocation voids the tokens that were issued before its time.
type Revocation struct {
	Commit
	Before UnixMilli `json:"before,string"`
	// Duplicate means that an earlier attempt had this result.
	Duplicate bool `json:"duplicate,omitzero"`
}

// Identity is the user that a token names.
type Identity struct {
	User string `json:"user"`
	// ExpiresAt is zero if the token does not expire.
	ExpiresAt UnixMilli `json:"expires_at,string"`
}

// ClusterStatus is the shard's state as an edge knows it.
type ClusterStatus struct {
	View     uint64 `json:"view,string"`
	Primary  int    `json:"primary"`
	Replicas int    `json:"replicas"`
	Commit   uint64 `json:"commit,string"`
	Cluster  string `json:"cluster"`
	// Region is the cluster's name in global rooms, and Peers are the regions that it can share them with. The pointer
	// keeps the type comparable.
	Region string    `json:"region,omitzero"`
	Peers  *[]string `json:"peers,omitzero"`
}

// Session is what an edge announces when the client connects.
type Session struct {
	Identity
	ID         string    `json:"session"`
	Cluster    string    `json:"cluster"`
	PingMS     int64     `json:"ping_ms"`
	ServerTime UnixMilli `json:"server_time,string"`
	Limits     Limits    `json:"limits"`
	// Recoveries is how often a shard of the cluster has been recovered.
	Recoveries int `json:"recoveries,omitzero"`
}

// Limits are an edge's limits for one connection.
type Limits struct {
	Frame     int `json:"frame"`
	Body      int `json:"body"`
	InFlight  int `json:"inflight"`
	Questions int `json:"questions"`
	Rooms     int `json:"rooms"`
}
