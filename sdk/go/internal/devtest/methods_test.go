// Package devtest checks the typed methods against `tigerchat dev`, whose binary TIGERCHAT names.
package devtest

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"net"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"sync"
	"testing"
	"time"

	"tigerchat"
)

var edge, lineAddress string

func TestMain(m *testing.M) {
	if os.Getenv("TIGERCHAT") == "" {
		log.Fatal("set TIGERCHAT to the absolute path of a tigerchat binary")
	}
	var stop func()
	edge, lineAddress, stop = startDev("eu", "us")
	defer stop()
	m.Run()
}

func startDev(region, peer string) (edge, lineAddress string, stop func()) {
	server := exec.Command(os.Getenv("TIGERCHAT"), "dev", "--ephemeral", "--port", "0", "--line-port", "0",
		"--global-region", region, "--global-peer", peer)
	output := must(server.StdoutPipe())
	if err := server.Start(); err != nil {
		log.Fatal(err)
	}
	for lines := bufio.NewScanner(output); lineAddress == "" && lines.Scan(); {
		if found := regexp.MustCompile(`open +(http\S+)`).FindStringSubmatch(lines.Text()); found != nil {
			edge = found[1]
		}
		if found := regexp.MustCompile(`nc 127.0.0.1 (\d+)`).FindStringSubmatch(lines.Text()); found != nil {
			lineAddress = "127.0.0.1:" + found[1]
		}
	}
	return edge, lineAddress, func() { server.Process.Signal(os.Interrupt); server.Wait() }
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// scenario turns a failure of must into one of the test, because a panic would leave the server running.
func scenario(t *testing.T, run func(ctx context.Context, room string)) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	defer func() {
		if cause := recover(); cause != nil {
			t.Fatal(cause)
		}
	}()
	run(ctx, fmt.Sprint("room-", t.Name(), time.Now().UnixNano()))
}

// equal compares as text, so that constants need no conversion.
func equal(t *testing.T, got ...any) func(want ...any) {
	return func(want ...any) {
		t.Helper()
		if fmt.Sprintln(got...) != fmt.Sprintln(want...) {
			t.Fatalf("got %v, want %v", got, want)
		}
	}
}

func dial(ctx context.Context, t *testing.T, config tigerchat.Config) *tigerchat.Client {
	config.Edges = []string{edge}
	client := must(tigerchat.Dial(ctx, config))
	t.Cleanup(func() { client.Close() })
	return client
}

func as(user string) tigerchat.Config {
	return tigerchat.Config{Token: tigerchat.StaticToken("demo:" + user)}
}

func next[T tigerchat.Update](ctx context.Context, s *tigerchat.Subscription) T {
	for {
		if update, ok := must(s.Next(ctx)).(T); ok {
			return update
		}
	}
}

func TestRoomsAndMembers(t *testing.T) {
	scenario(t, func(ctx context.Context, room string) {
		ada := dial(ctx, t, as("ada"))
		settings := tigerchat.RoomSettings{Title: new("Team"), Meta: []byte(`{"a":1}`), RetainBytes: new(uint64(1 << 20))}
		members := []tigerchat.NewMember{{User: "bob"}, {User: "cy", Role: tigerchat.RoleReader}}
		created := must(ada.CreateRoom(ctx, room, tigerchat.NewRoom{RoomSettings: settings, Members: members}))
		equal(t, created.Name, created.Head, created.Shard)(room, 1, 1)
		must(ada.UpdateRoom(ctx, room, tigerchat.RoomSettings{SlowModeSeconds: new(uint32(5))}))
		info := must(ada.RoomInfo(ctx, room))
		equal(t, info.Kind, info.Title, string(info.Meta), info.SlowModeSeconds, info.RetainBytes, info.Role, info.Head)(
			"private", "Team", `{"a":1}`, 5, 1<<20, "owner", 2)

		must(ada.SetMember(ctx, room, "dee", tigerchat.RoleModerator))
		must(ada.Mute(ctx, room, "bob", time.Hour))
		must(ada.Mute(ctx, room, "cy", tigerchat.Forever))
		page := must(ada.Members(ctx, room, tigerchat.UserQuery{After: "ada", Limit: 2}))
		bob, cy := page.Members[0], page.Members[1]
		equal(t, page.More, page.Count, bob.User, time.Until(bob.MutedUntil.Time()).Round(time.Hour))(true, 4, "bob", time.Hour)
		equal(t, cy.Role, cy.Muted, cy.MutedUntil)("reader", true, 0)
		must(ada.Mute(ctx, room, "bob", 0))
		must(ada.RemoveMember(ctx, room, "cy"))
		page = must(ada.Members(ctx, room, tigerchat.UserQuery{}))
		equal(t, page.Count, page.Members[1].Muted)(3, false)

		equal(t, must(ada.DeleteRoom(ctx, room)).Epoch)(created.Epoch)
		_, err := ada.RoomInfo(ctx, room)
		refusal, _ := errors.AsType[*tigerchat.Error](err)
		equal(t, errors.Is(err, tigerchat.ErrRoomUnknown), refusal.Name)(true, "room_unknown")
		equal(t, must(ada.WhoAmI(ctx)).User, must(ada.ClusterStatus(ctx)).Replicas, ada.Ping(ctx))("ada", 3, nil)
	})
}

func TestMessagesAndHistory(t *testing.T) {
	scenario(t, func(ctx context.Context, room string) {
		ada := dial(ctx, t, as("ada"))
		must(ada.OpenRoom(ctx, room))
		first := must(ada.Publish(ctx, room, "draft", tigerchat.ExpectSeq(0)))
		reply := must(ada.Publish(ctx, room, nil, tigerchat.ReplyTo(first.Seq)))
		edit := must(ada.Edit(ctx, room, first.Seq, "final"))
		must(ada.React(ctx, room, first.Seq, "👍"))
		must(ada.React(ctx, room, first.Seq, "👎"))
		must(ada.Unreact(ctx, room, first.Seq, "👎"))
		must(ada.Erase(ctx, room, reply.Seq))
		_, err := ada.Publish(ctx, room, "late", tigerchat.ExpectSeq(1))
		refusal, _ := errors.AsType[*tigerchat.Error](err)
		equal(t, refusal.Code, refusal.Seq)(tigerchat.ErrExpectationFailed, 7)

		page := must(ada.History(ctx, room, tigerchat.HistoryQuery{Current: true, Consistency: tigerchat.Linearizable}))
		message := page.Messages[0]
		equal(t, string(message.Body), message.Edited.Seq, message.Reactions, message.Replies, page.To)(
			`"final"`, edit.Seq, []tigerchat.Reaction{{Emoji: "👍", Count: 1, Own: true}}, 0, 7)
		page = must(ada.History(ctx, room, tigerchat.HistoryQuery{Thread: first.Seq}))
		equal(t, page.Thread.Head, page.Messages[0].Erased, page.Messages[0].ThreadSeq)(1, true, 1)
		for query, seq := range map[tigerchat.HistoryQuery]uint64{
			{From: 3, Limit: 1}: 3, {Before: 3, Limit: 1}: 2, {Around: 5, Limit: 2}: 4,
			{SinceTime: edit.Time, Limit: 1}: 3, {UntilTime: reply.Time, Limit: 1}: 1,
		} {
			equal(t, query, must(ada.History(ctx, room, query)).Messages[0].Seq)(query, seq)
		}
	})
}

func TestInboxPresenceAndSignals(t *testing.T) {
	scenario(t, func(ctx context.Context, _ string) {
		name := fmt.Sprint("cy", time.Now().UnixNano())
		ada, cy := dial(ctx, t, as("ada")), dial(ctx, t, as(name))
		room := must(ada.OpenDirect(ctx, name)).Name
		first := must(ada.Publish(ctx, room, "one"))
		must(ada.Publish(ctx, room, "two"))
		for change := range cy.InboxChanges(ctx) {
			if change.Room == room && change.Unread == 2 {
				break
			}
		}
		item := must(cy.Inbox(ctx, tigerchat.InboxQuery{Consistency: tigerchat.Linearizable})).Rooms[0]
		equal(t, item.Room, item.Kind, item.Unread, string(item.Last.Body))(room, "direct", 2, `"two"`)
		equal(t, must(cy.MarkRead(ctx, room, first.Seq)).Unread, must(cy.MarkAllRead(ctx, room)).Unread)(1, 0)

		watching := must(cy.Subscribe(ctx, room, &tigerchat.SubscribeOptions{Presence: tigerchat.PresenceUsers}))
		equal(t, next[tigerchat.Presence](ctx, watching))(tigerchat.Presence{User: name, Present: true})
		visit := must(ada.Subscribe(ctx, room, nil))
		equal(t, next[tigerchat.Presence](ctx, watching))(tigerchat.Presence{User: "ada", Present: true})
		query := tigerchat.UserQuery{Limit: 1, Consistency: tigerchat.Linearizable}
		equal(t, must(ada.Presence(ctx, room, query)))(tigerchat.PresencePage{Users: []string{"ada"}, More: true, Count: 2})
		equal(t, visit.Signal(ctx, "typing"))(nil)
		signal := next[tigerchat.Signal](ctx, watching)
		equal(t, signal.User, string(signal.Body))("ada", `"typing"`)
		visit.Close()
		equal(t, next[tigerchat.Presence](ctx, watching))(tigerchat.Presence{User: "ada"})
	})
}

func TestServerTokens(t *testing.T) {
	scenario(t, func(ctx context.Context, room string) {
		token := tigerchat.StaticToken("demo-server:backend")
		admin := must(tigerchat.NewAdmin(tigerchat.AdminConfig{Edges: []string{edge}, Token: token}))
		must(admin.CreateRoom(ctx, room, tigerchat.NewRoom{Members: []tigerchat.NewMember{{User: "bob"}}}))
		must(admin.As("bob").Publish(ctx, room, "hi"))
		_, err := admin.As("").Publish(ctx, room, "as nobody")
		page := must(admin.History(ctx, room, tigerchat.HistoryQuery{}))
		equal(t, err != nil, page.Head, page.Messages[1].Author)(true, 2, "bob")
		equal(t, time.Since(must(admin.RevokeUser(ctx, "eve")).Before.Time()).Round(time.Hour))(time.Duration(0))
		equal(t, dial(ctx, t, tigerchat.Config{Token: token, As: "bob"}).State().Session.User)("bob")
	})
}

func TestTheChainCoversTextAndAStoredPosition(t *testing.T) {
	scenario(t, func(ctx context.Context, room string) {
		ada := dial(ctx, t, as("ada"))
		must(ada.OpenRoom(ctx, room))
		s := must(ada.Subscribe(ctx, room, &tigerchat.SubscribeOptions{Verify: true}))
		line := must(net.Dial("tcp", lineAddress))
		defer line.Close()
		must(fmt.Fprintf(line, "join %s\nsend \"é\" \\ <b>\nsend cafe\n", room))
		equal(t, next[*tigerchat.Event](ctx, s).ContentType != "application/json")(true)
		position := s.Position()
		s.Close()

		s = must(ada.Subscribe(ctx, room, &tigerchat.SubscribeOptions{Verify: true, Since: &position}))
		equal(t, string(next[*tigerchat.Event](ctx, s).Body))(`"cafe"`)
		s.Close()
		position.Chain = position.Chain[2:] + "00"
		_, err := must(ada.Subscribe(ctx, room, &tigerchat.SubscribeOptions{Verify: true, Since: &position})).Next(ctx)
		equal(t, errors.Is(err, tigerchat.ErrChainBroken))(true)
	})
}

func TestConcurrentUse(t *testing.T) {
	scenario(t, func(ctx context.Context, room string) {
		const writers, each = 8, 50
		config := as("dee")
		config.Pipeline = 16
		client := dial(ctx, t, config)
		must(client.OpenRoom(ctx, room))
		s := must(client.Subscribe(ctx, room, &tigerchat.SubscribeOptions{Buffer: 32, Verify: true}))
		var group sync.WaitGroup
		defer group.Wait()
		for writer := range writers {
			group.Go(func() {
				for number := range each {
					_, err := client.Enqueue(ctx, room, []int{writer, number})
					if err := errors.Join(err, client.Ping(ctx)); err != nil {
						t.Error(err)
					}
				}
			})
		}
		var counts [writers]int
		for range writers * each {
			var writer, number int
			must(fmt.Sscanf(string(next[*tigerchat.Event](ctx, s).Body), "[%d,%d]", &writer, &number))
			equal(t, number)(counts[writer])
			counts[writer]++
		}
		equal(t, client.Flush(ctx))(nil)
	})
}

func TestAWriteDoesNotLandInTheNextRoomOfItsName(t *testing.T) {
	scenario(t, func(ctx context.Context, room string) {
		ada, bob := dial(ctx, t, as("ada")), dial(ctx, t, as("bob"))
		description := tigerchat.NewRoom{Kind: tigerchat.RoomOpen}
		old := must(ada.CreateRoom(ctx, room, description))
		must(bob.Publish(ctx, room, "first"))
		must(ada.DeleteRoom(ctx, room))
		created := must(ada.CreateRoom(ctx, room, description))
		_, explicit := ada.If(tigerchat.Conditions{Epoch: &old.Epoch}).DeleteRoom(ctx, room)
		_, implicit := bob.Publish(ctx, room, "for the old room")
		if slices.Contains(bob.Features(), tigerchat.FeatureConditions) {
			equal(t, errors.Is(explicit, tigerchat.ErrEpochMismatch), errors.Is(implicit, tigerchat.ErrEpochMismatch))(true, true)
		} else {
			equal(t, errors.Is(explicit, tigerchat.ErrUnsupported), implicit)(true, nil)
		}
		equal(t, must(bob.Publish(ctx, room, "for the new room")).Epoch)(created.Epoch)
	})
}
