package tigerchat

import (
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"

	"tigerchat/internal/wire"
)

// addShape records the JSON type of a value, and of everything within it, by path.
func addShape(shapes map[string]string, path string, of reflect.Type) {
	switch {
	case of == reflect.TypeFor[json.RawMessage]():
		shapes[path] = "any"
	case of == reflect.TypeFor[[]byte](), of.Kind() == reflect.String:
		shapes[path] = "string"
	case of.Kind() == reflect.Pointer:
		addShape(shapes, path, of.Elem())
	case of.Kind() == reflect.Slice:
		addShape(shapes, path+"[]", of.Elem())
	case of.Kind() == reflect.Struct:
		for _, field := range reflect.VisibleFields(of) {
			name, options, _ := strings.Cut(field.Tag.Get("json"), ",")
			if strings.Contains(options, "string") {
				shapes[path+"."+name] = "string"
			} else if field.IsExported() && !field.Anonymous {
				addShape(shapes, path+"."+name, field.Type)
			}
		}
	case of.ConvertibleTo(reflect.TypeFor[int]()):
		shapes[path] = "number"
	default:
		shapes[path] = of.Kind().String()
	}
}

// mismatches returns the fields of a hand-written type that none of the messages has with the same JSON type.
func mismatches(handWritten any, messages ...any) []string {
	ours := map[string]string{}
	addShape(ours, "", reflect.TypeOf(handWritten))
	// The inbox view sets this field itself.
	delete(ours, ".rooms[].last_blocked")

	schema := map[string]string{}
	for _, message := range messages {
		addShape(schema, "", reflect.TypeOf(message))
	}

	var paths []string
	for path, shape := range ours {
		if schema[path] != shape {
			paths = append(paths, path)
		}
	}
	slices.Sort(paths)
	return paths
}

func TestHandWrittenTypesAgreeWithTheSchema(t *testing.T) {
	check := func(handWritten any, messages ...any) {
		if paths := mismatches(handWritten, messages...); paths != nil {
			t.Errorf("%T differs from the schema at %v", handWritten, paths)
		}
	}

	check(Receipt{}, wire.Commit{})
	check(Commit{}, wire.Applied{})
	check(SignedReceipt{}, wire.SignedReceipt{})
	check(RoomInfo{}, wire.RoomDetails{})
	check(HistoryPage{}, wire.Page{})
	check(MemberPage{}, wire.MemberPage{})
	check(PresencePage{}, wire.PresencePage{})
	check(InboxPage{}, wire.Inbox{})
	check(ReadMarker{}, wire.ReadMarker{})
	check(Revocation{}, wire.Revocation{})
	check(Identity{}, wire.Identity{})
	check(ClusterStatus{}, wire.ShardStatus{})
	check(BlockPage{}, wire.BlockPage{})
	check(ExportPage{}, wire.ExportPage{})
	check(Deletion{}, wire.DeletionStatus{})
	check(DevicePage{}, wire.DevicePage{})
	check(ClaimedPackage{}, wire.ClaimedPackage{})
	check(Batch{}, wire.Batch{})
	check(Imported{}, wire.Imported{})
	check(ChangePage{}, wire.ChangePage{})
	check(SignedURL{}, wire.UploadUrl{})
	check(RoomSettings{}, wire.RoomUpdateRequest{})
	check(Conditions{}, wire.RoomUpdateRequest{})
	check(HistoryQuery{}, wire.HistoryRequest{})
	check(UserQuery{}, wire.MembersRequest{})
	check(InboxQuery{}, wire.RoomsRequest{})
	check(ProfileChange{}, wire.UserSetRequest{})
	check(InboxSettings{}, wire.InboxSetRequest{})
	check(DeleteOptions{}, wire.UserDeleteRequest{})
	check(DeviceUpdate{}, wire.DeviceSetRequest{})
	check(ChangesQuery{}, wire.ChangesRequest{})
	check(Summary{}, wire.Summary{})
	check(Session{}, wire.Session{})

	// These types serve several messages.
	check(Room{}, wire.RoomHead{}, wire.CreatedRoom{}, wire.DeletedRoom{})
	check(NewRoom{}, wire.RoomCreateRequest{}, wire.RoomUpdateRequest{})
	check(InboxChange{}, wire.RoomChange{}, wire.Push{})
}

func TestAWrongTypeAndAnUnknownFieldDifferFromTheSchema(t *testing.T) {
	var page struct {
		Head     uint64 `json:"head"`
		Messages []struct {
			Sender string `json:"sender"`
		} `json:"messages"`
	}
	if paths := mismatches(page, wire.Page{}); !slices.Equal(paths, []string{".head", ".messages[].sender"}) {
		t.Fatalf("found %v", paths)
	}
}

func TestGeneratedRequestsOmitAbsentFieldsAndKeepZeros(t *testing.T) {
	encoded, err := encode(wire.PublishRequest{Room: "a", Body: json.RawMessage("1"), ExpectSeq: new(uint64)})
	if err != nil || string(encoded) != `{"room":"a","body":1,"expect_seq":"0"}` {
		t.Fatalf("encoded %s, %v", encoded, err)
	}
}
