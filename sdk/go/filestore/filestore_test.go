package filestore

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"tigerchat"
)

func TestMessagesSurviveReopening(t *testing.T) {
	ctx, path := t.Context(), filepath.Join(t.TempDir(), "outbox")
	store, err := Open(path)
	if err != nil {
		t.Fatal(err)
	}
	kept := tigerchat.Message{ID: 2, Room: "r", Body: "{ \"a\": \"<é\u2028>\" }", Key: "new", ExpectSeq: new(uint64(0))}
	err = errors.Join(
		store.Put(ctx, tigerchat.Message{ID: 1}), store.Put(ctx, tigerchat.Message{ID: 2, Key: "old"}),
		store.Put(ctx, kept), store.Delete(ctx, 1),
	)
	if _, second := Open(path); !errors.Is(second, ErrInUse) {
		t.Errorf("a second Open gave %v", second)
	}
	if err := errors.Join(err, store.Close()); err != nil {
		t.Fatal(err)
	}
	if store, err = Open(path); err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	if loaded, err := store.Load(ctx); err != nil || !reflect.DeepEqual(loaded, []tigerchat.Message{kept}) {
		t.Errorf("loaded %+v, %v", loaded, err)
	}
}

// The files in testdata are golden: a new format gets a new one.
func TestGoldenFilesLoad(t *testing.T) {
	plain := tigerchat.Message{
		ID: 1, Room: "r", Body: `{"text":"hi"}`, Key: "01ba60d3380070008000000000000001", Parent: 3, ExpectSeq: new(uint64(4)),
	}
	withEpochs := plain
	withEpochs.Epoch, withEpochs.KnownEpoch = new(uint64(15)), 12
	withMentions := plain
	withMentions.Mentions = &[]string{"bob"}
	marker := tigerchat.Message{ID: 2, Room: "r", Read: 7, KnownEpoch: 12}
	folder := t.TempDir()
	if err := os.CopyFS(folder, os.DirFS("testdata")); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string][]tigerchat.Message{
		"plain.db": {plain}, "epochs.db": {withEpochs}, "people.db": {withMentions, marker},
	} {
		store, err := Open(filepath.Join(folder, name))
		if err != nil {
			t.Fatal(err)
		}
		defer store.Close()
		if loaded, err := store.Load(t.Context()); err != nil || !reflect.DeepEqual(loaded, want) {
			t.Errorf("%s: loaded %+v, %v", name, loaded, err)
		}
	}
}

func TestTheGoldenFileWithViewsAndFailuresShowsOffline(t *testing.T) {
	folder := t.TempDir()
	if err := os.CopyFS(folder, os.DirFS("testdata")); err != nil {
		t.Fatal(err)
	}
	store := must(Open(filepath.Join(folder, "views.db")))
	defer store.Close()

	// Without a token, the client never dials.
	noToken := func(ctx context.Context) (string, error) { <-ctx.Done(); return "", ctx.Err() }
	config := tigerchat.Config{Edges: []string{"ws://edge.invalid"}, Token: noToken, Store: store, User: "ada"}
	client := must(tigerchat.New(t.Context(), config))
	defer client.Close()

	var got []any
	for _, m := range must(client.Timeline("r", nil)).Snapshot().Messages {
		got = append(got, m.Text(), m.Status, m.Blocked)
	}
	failure := client.Failed()[0]
	got = append(got, failure.Message.Body, errors.Is(failure.Err, tigerchat.ErrRoomUnknown))
	got = append(got, must(client.InboxView(nil)).Snapshot().Rooms[0].Title)

	want := []any{
		"edited", tigerchat.MessageSent, false,
		"of eve", tigerchat.MessageSent, true,
		"waiting", tigerchat.MessagePending, false,
		`"refused"`, true,
		"Team",
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %v", got)
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func TestAnotherFileIsLeftAlone(t *testing.T) {
	path, text := filepath.Join(t.TempDir(), "notes"), strings.Repeat("notes ", 5000)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	_, err := Open(path)
	if after, _ := os.ReadFile(path); err == nil || string(after) != text {
		t.Errorf("Open gave %v, and left %d bytes", err, len(after))
	}
}
