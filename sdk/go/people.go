package tigerchat

// The methods of FeaturePeople.

import (
	"context"
	"encoding/json"
	"errors"
	"iter"
	"time"
)

const (
	profilesPerRequest = 100
	deletionPollMin    = 50 * time.Millisecond
	deletionPollMax    = 2 * time.Second
)

// Profile is a user's own text: escape it for display, and check an avatar's origin before you load it.
type Profile struct {
	User   string          `json:"user"`
	Name   string          `json:"name,omitzero"`
	Avatar string          `json:"avatar,omitzero"`
	Meta   json.RawMessage `json:"meta,omitzero"`
	// Deleted means that the user was deleted, and has had no profile since.
	Deleted bool `json:"deleted,omitzero"`
}

// ProfileChange has the parts of a profile to set. A nil field changes nothing, and an empty string removes its part.
type ProfileChange struct {
	Name   *string `json:"name,omitzero"`
	Avatar *string `json:"avatar,omitzero"`
	// Meta is any JSON of up to 1 KiB. `null` removes it.
	Meta json.RawMessage `json:"meta,omitzero"`
}

// SetProfile changes the caller's profile.
func (a API) SetProfile(ctx context.Context, change ProfileChange) (Commit, error) {
	return invoke[Commit](ctx, a, "user_set", change)
}

// SetProfileOf changes any user's profile. It needs a server token.
func (a API) SetProfileOf(ctx context.Context, user string, change ProfileChange) (Commit, error) {
	return invoke[Commit](ctx, a, "user_set", object{"user": user}, change)
}

// Profiles returns one profile for each of any number of users, in order. That of an unknown user has only User.
func (a API) Profiles(ctx context.Context, users ...string) ([]Profile, error) {
	profiles := make([]Profile, 0, len(users))
	for len(profiles) < len(users) {
		rest := users[len(profiles):]
		page, err := invoke[struct{ Users []Profile }](ctx, a, "users", object{"users": rest[:min(len(rest), profilesPerRequest)]})
		if err != nil {
			return nil, err
		}
		if len(page.Users) == 0 {
			return nil, errors.New("tigerchat: the reply to users has no profile")
		}
		profiles = append(profiles, page.Users...)
	}
	return profiles, nil
}

// EditWithMentions is [API.Edit], and replaces the message's mentions. Without users, it removes them.
func (a API) EditWithMentions(ctx context.Context, room string, seq uint64, body any, users ...string) (Receipt, error) {
	return invoke[Receipt](ctx, a, "edit", object{"room": room, "seq": seq, "body": body, "mentions": append([]string{}, users...)})
}

// Block keeps a user from writing to the pair's direct room, adding the caller to a room, and notifying them.
func (a API) Block(ctx context.Context, user string) (Commit, error) {
	return invoke[Commit](ctx, a, "block", object{"user": user})
}

// Unblock ends a block.
func (a API) Unblock(ctx context.Context, user string) (Commit, error) {
	return invoke[Commit](ctx, a, "unblock", object{"user": user})
}

// BlockPage is a page of blocked users. If there are More, continue after the last.
type BlockPage struct {
	Commit
	Users []string `json:"users"`
	More  bool     `json:"more"`
}

// Blocks returns a page of the users whom the caller has blocked.
func (a API) Blocks(ctx context.Context, query UserQuery) (BlockPage, error) {
	return invoke[BlockPage](ctx, a, "blocks", query)
}

// The levels of [InboxSettings.Notify].
const (
	NotifyAll      = "all"
	NotifyMentions = "mentions"
	NotifyNone     = "none"
)

// InboxSettings say how a room appears in one user's inbox. A nil field changes nothing.
type InboxSettings struct {
	// Silenced keeps the room out of the totals and of notifications.
	Silenced *bool `json:"silenced,omitzero"`
	// Hidden does the same, and takes it off the list.
	Hidden *bool `json:"hidden,omitzero"`
	// UntilMessage ends Hidden with the room's next message.
	UntilMessage bool `json:"until_message,omitzero"`
	// Notify is [NotifyAll], [NotifyMentions] or [NotifyNone], in place of Silenced. It needs [FeatureAttention].
	Notify string `json:"notify,omitzero"`
}

// SetInbox hides or silences a room for the caller, or ends that.
func (a API) SetInbox(ctx context.Context, room string, settings InboxSettings) (Commit, error) {
	return invoke[Commit](ctx, a, "inbox_set", object{"room": room}, settings)
}

// ReportsRoom has a tenant's reports as its messages. Only a server token can read it.
const ReportsRoom = "@reports"

// Report reports an entry to the backend. reason may be empty. The receipt is for the message in [ReportsRoom].
func (a API) Report(ctx context.Context, room string, seq uint64, reason string) (Receipt, error) {
	members := object{"room": room, "seq": seq}
	if reason != "" {
		members["reason"] = reason
	}

	if client, isClient := a.transport.(*Client); isClient {
		if cluster := client.histories.of(room); cluster != "" {
			members["cluster"] = cluster
		}
	}
	return invoke[Receipt](ctx, a, "report", members)
}

// ExportPage is a part of a user's data. It may be empty.
type ExportPage struct {
	// Profile is on the first page only.
	Profile *Profile        `json:"profile,omitzero"`
	Rooms   []ExportedRoom  `json:"rooms,omitempty"`
	Blocks  []string        `json:"blocks,omitempty"`
	Entries []ExportedEntry `json:"entries,omitempty"`
	// Inbox has the user's settings, also for rooms that they have left.
	Inbox []ExportedSettings `json:"inbox,omitempty"`
	// Threads has the user's thread markers.
	Threads []ExportedThreads `json:"threads,omitempty"`
}

// ExportedThreads are a user's markers in the threads of a room.
type ExportedThreads struct {
	Room    string           `json:"room"`
	Markers []ExportedMarker `json:"markers"`
}

// ExportedMarker is a user's marker in a thread. Thread zero stands for all others of the room.
type ExportedMarker struct {
	Thread uint64 `json:"thread,string"`
	Read   uint64 `json:"read,string"`
}

// ExportedSettings are a user's inbox settings for a room.
type ExportedSettings struct {
	Room     string `json:"room"`
	Hidden   bool   `json:"hidden,omitzero"`
	Silenced bool   `json:"silenced,omitzero"`
	Notify   string `json:"notify,omitzero"`
}

// ExportedRoom is a room in which the user is a member or is banned.
type ExportedRoom struct {
	Room string `json:"room"`
	Role Role   `json:"role"`
	Read uint64 `json:"read,string,omitzero"`
}

// ExportedEntry is an entry that the user wrote.
type ExportedEntry struct {
	Room  string `json:"room"`
	Epoch uint64 `json:"epoch,string"`
	Event Event  `json:"event"`
}

// ExportUser yields a user's data page by page, up to and including the first error. It needs a server token.
func (a API) ExportUser(ctx context.Context, user string) iter.Seq2[ExportPage, error] {
	return func(yield func(ExportPage, error) bool) {
		for members := (object{"user": user}); ; {
			page, err := invoke[struct {
				ExportPage
				More   bool
				Cursor string
			}](ctx, a, "user_export", members)
			if !yield(page.ExportPage, err) || err != nil || !page.More {
				return
			}
			members["after"] = page.Cursor
		}
	}
}

// DeleteOptions say how much [API.DeleteUser] removes.
type DeleteOptions struct {
	// Erase also erases all that the user wrote, except in immutable rooms.
	Erase bool `json:"erase,omitzero"`
	// KeepSettings spares the titles and metadata of rooms that others use. It needs [FeatureAccounts].
	KeepSettings bool `json:"keep_settings,omitzero"`
	// AppointOwners gives each room whose last owner the user is a new owner. It needs [FeatureAccounts].
	AppointOwners bool `json:"appoint_owners,omitzero"`
}

// DeleteUser revokes a user's tokens and removes their profile. The server then ends their memberships and blocks in
// the background: see [API.WaitForDeletion]. It needs a server token.
func (a API) DeleteUser(ctx context.Context, user string, options DeleteOptions) (Revocation, error) {
	return invoke[Revocation](ctx, a, "user_delete", object{"user": user}, options)
}

// DeletionState is the phase of a user's deletion.
type DeletionState string

// A tenant's deletions run one after the other.
const (
	DeletionNone    DeletionState = "none"
	DeletionWaiting DeletionState = "waiting"
	DeletionRunning DeletionState = "running"
	DeletionDone    DeletionState = "done"
)

// Deletion is the progress of a user's deletion.
type Deletion struct {
	State   DeletionState `json:"state"`
	Erase   bool          `json:"erase"`
	Percent int           `json:"percent"`
	// RoomsLeft counts the memberships that it has ended, and Erased the erasures that it has made.
	RoomsLeft int `json:"rooms_left"`
	Erased    int `json:"erased"`
	// Kept has all immutable rooms in which it has found entries to erase.
	Kept []string `json:"kept"`
	// Rooms has all rooms that have lost a setting or their last owner.
	Rooms []AffectedRoom `json:"rooms,omitempty"`
}

// AffectedRoom is what a user's deletion has done to a room besides leaving it.
type AffectedRoom struct {
	Room            string `json:"room"`
	SettingsCleared bool   `json:"settings_cleared"`
	Ownerless       bool   `json:"ownerless"`
	OwnerAppointed  bool   `json:"owner_appointed"`
}

// Deletion returns the progress of a user's latest deletion. It needs a server token.
func (a API) Deletion(ctx context.Context, user string) (Deletion, error) {
	var deletion Deletion
	for members := (object{"user": user}); ; {
		page, err := invoke[struct {
			Deletion
			More      bool
			MoreRooms bool `json:"more_rooms"`
		}](ctx, a, "user_deletion", members)
		if err != nil {
			return Deletion{}, err
		}
		// The state is that of the first page, so the list of a finished deletion is complete.
		if len(members) == 1 {
			deletion = page.Deletion
		} else {
			deletion.Kept = append(deletion.Kept, page.Kept...)
			deletion.Rooms = append(deletion.Rooms, page.Rooms...)
		}
		if !page.MoreRooms && (!page.More || len(page.Kept) == 0) {
			return deletion, nil
		}

		if len(page.Kept) > 0 {
			members["after"] = page.Kept[len(page.Kept)-1]
		}
		if len(page.Rooms) > 0 {
			members["rooms_after"] = page.Rooms[len(page.Rooms)-1].Room
		}
	}
}

// WaitForDeletion polls [API.Deletion] until it is done, and fails with [ErrNoDeletion] if there is none. If ctx ends
// first, the deletion continues.
func (a API) WaitForDeletion(ctx context.Context, user string) (Deletion, error) {
	for pause := deletionPollMin; ; pause = min(2*pause, deletionPollMax) {
		deletion, err := a.Deletion(ctx, user)
		switch {
		case err != nil, deletion.State == DeletionDone:
			return deletion, err
		case deletion.State == DeletionNone:
			return deletion, ErrNoDeletion
		}
		if err := sleep(ctx, pause); err != nil {
			return deletion, err
		}
	}
}
