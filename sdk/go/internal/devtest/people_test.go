package devtest

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"testing"

	"tigerchat"
)

// team creates a private room of two new users, and returns their clients and a backend.
func team(ctx context.Context, t *testing.T, room string) (ada, bob *tigerchat.Client, admin *tigerchat.Admin) {
	ada, bob = dial(ctx, t, as("ada"+room[len(room)-12:])), dial(ctx, t, as("bob"+room[len(room)-12:]))
	must(ada.CreateRoom(ctx, room, tigerchat.NewRoom{Members: []tigerchat.NewMember{{User: name(bob)}}}))
	token := tigerchat.StaticToken("demo-server:backend")
	return ada, bob, must(tigerchat.NewAdmin(tigerchat.AdminConfig{Edges: []string{edge}, Token: token}))
}

func name(client *tigerchat.Client) string { return client.State().Session.User }

// await returns a function that waits until a view is described by its argument.
func await[Snapshot any](t *testing.T, snapshots iter.Seq[Snapshot], describe func(Snapshot) string) func(string) {
	return func(want string) {
		t.Helper()
		var got string
		for snapshot := range snapshots {
			if got = describe(snapshot); got == want {
				return
			}
		}
		t.Fatalf("got %q, want %q", got, want)
	}
}

func TestProfiles(t *testing.T) {
	scenario(t, func(ctx context.Context, room string) {
		ada, bob, admin := team(ctx, t, room)
		must(ada.SetProfile(ctx, tigerchat.ProfileChange{Name: new("<Ada>"), Avatar: new("a.png")}))
		must(admin.SetProfileOf(ctx, name(ada), tigerchat.ProfileChange{Avatar: new(""), Meta: []byte("[1]")}))
		profiles := must(admin.Profiles(ctx, append(slices.Repeat([]string{name(bob)}, 100), name(ada))...))
		last := profiles[100]
		equal(t, profiles[0], last.Name, last.Avatar, string(last.Meta))(tigerchat.Profile{User: name(bob)}, "<Ada>", "", "[1]")
	})
}

func TestMentionsAndHiding(t *testing.T) {
	scenario(t, func(ctx context.Context, room string) {
		ada, bob, admin := team(ctx, t, room)
		expect := await(t, must(bob.InboxView(nil)).Snapshots(ctx), func(s tigerchat.InboxSnapshot) string {
			return fmt.Sprintf("%d rooms, %d unread, %d mentions", len(s.Rooms), s.Unread, s.Mentions)
		})
		first := must(ada.Publish(ctx, room, "look", tigerchat.Mention(name(bob))))
		must(admin.As(name(ada)).Publish(ctx, room, "here", tigerchat.Mention(name(bob))))
		expect("1 rooms, 2 unread, 2 mentions")
		must(ada.EditWithMentions(ctx, room, first.Seq, "never mind"))
		expect("1 rooms, 2 unread, 1 mentions")
		must(bob.SetInbox(ctx, room, tigerchat.InboxSettings{Silenced: new(true)}))
		expect("1 rooms, 0 unread, 0 mentions")
		must(bob.SetInbox(ctx, room, tigerchat.InboxSettings{Silenced: new(false), Hidden: new(true), UntilMessage: true}))
		expect("0 rooms, 0 unread, 0 mentions")
		hidden := must(bob.Inbox(ctx, tigerchat.InboxQuery{Hidden: true})).Rooms
		equal(t, hidden[0].Hidden, must(bob.RoomInfo(ctx, room)).Mentions)(true, 1)
		view := must(bob.InboxView(&tigerchat.InboxOptions{Hidden: true}))
		expectHidden := await(t, view.Snapshots(ctx), func(s tigerchat.InboxSnapshot) string { return fmt.Sprint(len(s.Rooms)) })
		expectHidden("1")
		must(ada.Publish(ctx, room, "again"))
		expectHidden("0")
		expect("1 rooms, 3 unread, 1 mentions")
	})
}

func TestReadReceipts(t *testing.T) {
	scenario(t, func(ctx context.Context, room string) {
		ada, bob, _ := team(ctx, t, room)
		must(bob.MarkRead(ctx, room, must(ada.Publish(ctx, room, "one")).Seq))
		second := must(ada.Publish(ctx, room, "two"))
		must(ada.Subscribe(ctx, room, nil))
		s := must(ada.Subscribe(ctx, room, &tigerchat.SubscribeOptions{Markers: true}))
		equal(t, next[tigerchat.Marker](ctx, s))(tigerchat.Marker{User: name(bob), Seq: second.Seq - 1})
		must(bob.MarkRead(ctx, room, second.Seq))
		equal(t, next[tigerchat.Marker](ctx, s).Seq)(second.Seq)
	})
}

func TestBlocksAndReports(t *testing.T) {
	scenario(t, func(ctx context.Context, room string) {
		ada, bob, admin := team(ctx, t, room)
		spam := must(bob.Publish(ctx, room, "buy"))
		must(ada.Block(ctx, name(bob)))
		_, err := bob.OpenDirect(ctx, name(ada))
		blocks := must(admin.As(name(ada)).Blocks(ctx, tigerchat.UserQuery{}))
		equal(t, errors.Is(err, tigerchat.ErrBlocked), blocks.Users)(true, []string{name(bob)})
		expect := await(t, must(ada.Timeline(room, nil)).Snapshots(ctx), func(s tigerchat.TimelineSnapshot) (text string) {
			for _, message := range s.Messages {
				text += fmt.Sprint(message.Text(), " ", message.Blocked)
			}
			return text
		})
		expect("buy true")
		must(ada.Unblock(ctx, name(bob)))
		expect("buy false")

		report := must(ada.Report(ctx, room, spam.Seq, "spam"))
		entry := must(admin.History(ctx, tigerchat.ReportsRoom, tigerchat.HistoryQuery{From: report.Seq})).Messages[0]
		equal(t, entry.Author, strings.Contains(string(entry.Body), `"reason":"spam"`))(name(ada), true)
	})
}

func TestExportAndDeletion(t *testing.T) {
	scenario(t, func(ctx context.Context, room string) {
		_, bob, admin := team(ctx, t, room)
		must(bob.SetProfile(ctx, tigerchat.ProfileChange{Name: new("Bob")}))
		must(bob.Publish(ctx, room, "secret"))
		var all tigerchat.ExportPage
		for page, err := range admin.ExportUser(ctx, name(bob)) {
			if must(page, err).Profile != nil {
				all.Profile = page.Profile
			}
			all.Rooms, all.Entries = append(all.Rooms, page.Rooms...), append(all.Entries, page.Entries...)
		}
		equal(t, all.Profile.Name, all.Rooms[0].Room, len(all.Entries), string(all.Entries[0].Event.Body))("Bob", room, 1, `"secret"`)

		_, err := admin.WaitForDeletion(ctx, name(bob))
		equal(t, err)(tigerchat.ErrNoDeletion)
		must(admin.DeleteUser(ctx, name(bob), tigerchat.DeleteOptions{Erase: true}))
		equal(t, must(admin.WaitForDeletion(ctx, name(bob))))(
			tigerchat.Deletion{State: tigerchat.DeletionDone, Erase: true, Percent: 100, RoomsLeft: 1, Erased: 1})
	})
}
