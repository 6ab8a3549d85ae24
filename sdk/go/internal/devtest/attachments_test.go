package devtest

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"tigerchat"
)

func TestAnEncryptedRoomRefusesAPlainFile(t *testing.T) {
	scenario(t, func(ctx context.Context, room string) {
		ada := dial(ctx, t, as("ada"))
		equal(t, ada.Call(ctx, "room_create", map[string]any{"room": room, "encrypted": true}, nil))(nil)

		for _, file := range []tigerchat.File{{Name: "secrets.env"}, {Type: "text/plain"}} {
			file.Content = strings.NewReader("secret")
			_, err := ada.Upload(ctx, room, file)
			equal(t, errors.Is(err, tigerchat.ErrRoomEncrypted))(true)
		}
	})
}

func TestAttachments(t *testing.T) {
	scenario(t, func(ctx context.Context, room string) {
		ada, bob := dial(ctx, t, as("ada")), dial(ctx, t, as("bob"))
		must(ada.OpenRoom(ctx, room))
		content, sent := bytes.Repeat([]byte("tiger"), 50_000), new(atomic.Int64)
		progress := func(bytes, _ int64) { sent.Store(bytes) }
		file := must(ada.Upload(ctx, room, tigerchat.File{Name: "zoë.png", Type: "image/png", Content: bytes.NewReader(content), Progress: progress}))
		empty := must(ada.Upload(ctx, room, tigerchat.File{Content: strings.NewReader("")}))
		equal(t, sent.Load(), file.Size, empty.Type)(250_000, 250_000, "application/octet-stream")

		_, err := bob.Publish(ctx, room, "mine", tigerchat.Attach(file))
		equal(t, errors.Is(err, tigerchat.ErrAttachmentUnknown))(true)
		seq := must(ada.Publish(ctx, room, "look", tigerchat.Attach(file), tigerchat.Attach(empty))).Seq
		must(ada.Edit(ctx, room, seq, must(tigerchat.WithAttachments("see", file, empty))))
		for _, entry := range must(ada.History(ctx, room, tigerchat.HistoryQuery{})).Messages {
			equal(t, tigerchat.AttachmentsOf(entry.Body))([]tigerchat.Attachment{file, empty})
		}
		equal(t, bytes.Equal(must(bob.Download(ctx, room, seq, file)), content), len(must(bob.Download(ctx, room, seq, empty))))(true, 0)
		for _, claim := range []tigerchat.Attachment{{Size: 10, SHA256: file.SHA256}, {Size: 1 << 50, SHA256: file.SHA256}, {Size: file.Size}} {
			claim.ID = file.ID
			_, err = bob.Download(ctx, room, seq, claim)
			equal(t, err)(tigerchat.ErrAttachmentMismatch)
		}

		must(ada.Erase(ctx, room, seq))
		_, err = ada.Download(ctx, room, seq, file)
		equal(t, errors.Is(err, tigerchat.ErrAttachmentUnknown))(true)
		_, err = ada.UploadURL(ctx, room, tigerchat.Attachment{Size: 1 << 30, SHA256: file.SHA256})
		refusal, _ := errors.AsType[*tigerchat.Error](err)
		equal(t, refusal.Name, refusal.Limit)("attachment_too_large", 25<<20)
		_, err = ada.Search(ctx, tigerchat.SearchQuery{Query: "look"})
		equal(t, errors.Is(err, tigerchat.ErrUnsupported))(true)
	})
}

func TestAForwardedPictureOutlivesItsRemovedOriginal(t *testing.T) {
	scenario(t, func(ctx context.Context, room string) {
		ada := dial(ctx, t, as("ada"))
		must(ada.OpenRoom(ctx, room))
		file := must(ada.Upload(ctx, room, tigerchat.File{Content: strings.NewReader("original")}))
		file.Preview = new(must(ada.Upload(ctx, room, tigerchat.File{Content: strings.NewReader("small")})))
		first := must(ada.Publish(ctx, room, "look", tigerchat.Attach(file))).Seq

		copied := must(ada.Forward(ctx, room, first, file, room))
		second := must(ada.Publish(ctx, room, "again", tigerchat.Attach(copied))).Seq
		must(ada.RemoveAttachment(ctx, room, first, file.ID))

		equal(t, string(must(ada.Download(ctx, room, second, *copied.Preview))))("small")
		_, err := ada.Download(ctx, room, first, *file.Preview)
		equal(t, errors.Is(err, tigerchat.ErrAttachmentUnknown))(true)
	})
}

func TestACancelledUploadCannotBePublished(t *testing.T) {
	scenario(t, func(ctx context.Context, room string) {
		ada := dial(ctx, t, as("ada"))
		must(ada.OpenRoom(ctx, room))
		file := must(ada.Upload(ctx, room, tigerchat.File{Content: strings.NewReader("text")}))
		equal(t, ada.CancelUpload(ctx, room, file))(nil)

		_, err := ada.Publish(ctx, room, "look", tigerchat.Attach(file))
		equal(t, errors.Is(err, tigerchat.ErrAttachmentUnknown))(true)
	})
}

func TestReactionsHaveTheirUsers(t *testing.T) {
	scenario(t, func(ctx context.Context, room string) {
		ada := dial(ctx, t, as("ada"))
		must(ada.OpenRoom(ctx, room))
		seq := must(ada.Publish(ctx, room, "hi")).Seq
		must(ada.React(ctx, room, seq, "+1"))
		page := must(ada.Reactions(ctx, room, seq, tigerchat.ReactionQuery{}))
		equal(t, page.Reactions)([]tigerchat.UserReaction{{User: "ada", Emoji: "+1"}})
	})
}
