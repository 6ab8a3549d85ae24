package tigerchat

// The description of files in a message's body.

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"
)

const (
	attachmentsMax = 10
	pixelsMax      = 65_535
	unknownType    = "application/octet-stream"
)

// Attachment is a file as a message's body describes it. All of it is the sender's claim: never use Name as a path,
// and never serve a file under its Type.
type Attachment struct {
	ID   string `json:"id"`
	Name string `json:"name"`
	Type string `json:"type"`
	Size int64  `json:"size"`
	// SHA256 is the file's digest in hexadecimal.
	SHA256 string `json:"sha256"`
	// Width and Height are a picture's dimensions in pixels, or both zero.
	Width  int `json:"width,omitzero"`
	Height int `json:"height,omitzero"`
	// Preview is a small version of the file, from an upload of its own. It may be nil.
	Preview *Attachment `json:"preview,omitzero"`
}

// AttachmentsOf returns the well-formed ones among the first 10 attachments of any body.
func AttachmentsOf(body json.RawMessage) []Attachment {
	// Maps match names exactly, as the other SDKs do.
	var members params
	var items []json.RawMessage
	if json.Unmarshal(body, &members) != nil || json.Unmarshal(members["attachments"], &items) != nil {
		return nil
	}
	var files []Attachment
	for _, item := range items[:min(len(items), attachmentsMax)] {
		if file := parseFile(item); file != nil {
			var given params
			json.Unmarshal(item, &given)
			file.Preview = parseFile(given["preview"])
			files = append(files, *file)
		}
	}
	return files
}

// parseFile returns a well-formed file without its preview, or nil.
func parseFile(item json.RawMessage) *Attachment {
	var given params
	json.Unmarshal(item, &given)

	// A field that does not decode keeps its default.
	file := Attachment{Type: unknownType, Size: -1}
	fields := object{
		"id": &file.ID, "name": &file.Name, "type": &file.Type, "size": &file.Size, "sha256": &file.SHA256,
		"width": &file.Width, "height": &file.Height,
	}
	for name, field := range fields {
		json.Unmarshal(given[name], field)
	}

	if !isHex(file.ID, 48) || !isHex(file.SHA256, 64) || file.Size < 0 || file.Size >= 1<<53 {
		return nil
	}
	if min(file.Width, file.Height) < 1 || max(file.Width, file.Height) > pixelsMax {
		file.Width, file.Height = 0, 0
	}
	return &file
}

// fitPreviews returns the files with the previews that fit into one message, and all of their ids.
func fitPreviews(files []Attachment) (fitted []Attachment, ids []string) {
	for _, file := range files {
		ids = append(ids, file.ID)
	}
	for _, file := range files {
		if file.Preview != nil && len(ids) < attachmentsMax {
			ids = append(ids, file.Preview.ID)
		} else {
			file.Preview = nil
		}
		fitted = append(fitted, file)
	}
	return fitted, ids
}

// Attachments is [AttachmentsOf] the message's body.
func (m *TimelineMessage) Attachments() []Attachment { return AttachmentsOf(m.Body) }

func isHex(text string, digits int) bool {
	return len(text) == digits && strings.Trim(text, "0123456789abcdef") == ""
}

// Attach adds up to 10 results of [API.Upload] to a message. They become the member "attachments" of its body, which
// must be an object, a text or nil.
func Attach(files ...Attachment) PublishOption {
	return func(m *Message) {
		if len(files) == 0 {
			return
		}
		// The files of earlier options are taken as they are, so that the server refuses too many.
		var earlier struct{ Attachments []Attachment }
		if m.Attachments != nil {
			json.Unmarshal([]byte(m.Body), &earlier)
		}
		all, ids := fitPreviews(slices.Concat(earlier.Attachments, files))
		// After a failure the body stays, and newMessage refuses it.
		body, _ := WithAttachments(json.RawMessage(m.Body), all...)
		m.Body, m.Attachments = cmp.Or(string(body), m.Body), &ids
	}
}

// WithAttachments returns the body for an edit that keeps these files. body is an object, a text or nil.
func WithAttachments(body any, files ...Attachment) (json.RawMessage, error) {
	encoded, err := encode(body)
	if err != nil || len(files) == 0 {
		return encoded, err
	}
	var members any = encoded
	if encoded[0] == '"' {
		members = object{"text": encoded}
	}
	files, _ = fitPreviews(files)
	merged, err := merge(members, object{"attachments": files})
	if err != nil {
		return nil, errBodyTakesNoFiles()
	}
	return encode(merged)
}

func errBodyTakesNoFiles() error {
	return ErrBodyUnfit.because("a body with attachments must be an object or a text")
}
