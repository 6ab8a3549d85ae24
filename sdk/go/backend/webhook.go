package backend

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"tigerchat"
)

const (
	toleranceSeconds = 5 * 60
	webhookBytesMax  = 1 << 20
)

// ErrInvalidWebhook means that a request did not come from the server, was changed, or is too old.
var ErrInvalidWebhook = errors.New("tigerchat: invalid webhook")

// Webhook reports one entry of a room.
type Webhook struct {
	// ID is the same in each retry of a delivery. Use it to drop duplicates.
	ID string `json:"-"`
	// Type is message.created, message.erased, message.edited, reaction.changed, member.changed, room.changed or
	// room.deleted.
	Type      string      `json:"type"`
	Timestamp time.Time   `json:"timestamp"`
	Data      WebhookData `json:"data"`
}

// WebhookData is the entry with its room.
type WebhookData struct {
	Tenant string          `json:"tenant"`
	Room   string          `json:"room"`
	Event  tigerchat.Event `json:"event"`
	// Offline lists the members who are not in the room, for message.created.
	Offline          []string `json:"offline"`
	OfflineTruncated bool     `json:"offline_truncated"`
	// Epoch is that of the deleted room, for room.deleted, which has no Event.
	Epoch uint64 `json:"epoch,string,omitempty"`
	// Mentions lists the users whom a message mentions, or whom an edit has added. Like Offline, it leaves out those
	// who have blocked the author, or have hidden or silenced the room.
	Mentions []string `json:"mentions,omitempty"`
	// MentionRoom means that the message mentions the whole room.
	MentionRoom bool `json:"mention_room,omitempty"`
	// RoomTitle is set for a message or an edit, if the room has a title.
	RoomTitle string `json:"room_title,omitempty"`
	// AuthorName is the name in the author's profile. If it is empty, show the event's author.
	AuthorName string `json:"author_name,omitempty"`
}

// WebhookVerifier checks requests in the Standard Webhooks format. It is safe for concurrent use.
type WebhookVerifier struct {
	key []byte
	now func() time.Time
}

// NewWebhookVerifier takes the endpoint's secret, which begins with "whsec_".
func NewWebhookVerifier(secret string) (*WebhookVerifier, error) {
	encoded, hasPrefix := strings.CutPrefix(strings.TrimSpace(secret), "whsec_")
	key, err := base64.RawStdEncoding.DecodeString(strings.TrimRight(encoded, "="))
	if !hasPrefix || err != nil || len(key) == 0 {
		return nil, fmt.Errorf("%w: a webhook secret is whsec_ followed by base64", ErrInvalidKey)
	}
	return &WebhookVerifier{key, time.Now}, nil
}

// VerifyRequest reads a body of up to 1 MiB, and verifies it.
func (v *WebhookVerifier) VerifyRequest(request *http.Request) (*Webhook, error) {
	body, err := io.ReadAll(http.MaxBytesReader(nil, request.Body, webhookBytesMax))
	if err != nil {
		return nil, fmt.Errorf("%w: reading the body: %w", ErrInvalidWebhook, err)
	}
	return v.Verify(request.Header, body)
}

// Verify checks the signature and the time, which must be within five minutes of now, and decodes the body. It needs
// the body's bytes as they arrived.
func (v *WebhookVerifier) Verify(header http.Header, body []byte) (*Webhook, error) {
	id, timestamp := header.Get("webhook-id"), header.Get("webhook-timestamp")
	sent, err := strconv.ParseInt(timestamp, 10, 64)
	if id == "" || err != nil {
		return nil, fmt.Errorf("%w: webhook-id or webhook-timestamp is missing or malformed", ErrInvalidWebhook)
	}
	if now := v.now().Unix(); sent < now-toleranceSeconds || sent > now+toleranceSeconds {
		return nil, fmt.Errorf("%w: its time is more than five minutes from now", ErrInvalidWebhook)
	}
	mac := hmac.New(sha256.New, v.key)
	mac.Write([]byte(id + "." + timestamp + "."))
	mac.Write(body)
	expected := []byte("v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil)))
	for signature := range strings.FieldsSeq(header.Get("webhook-signature")) {
		if hmac.Equal([]byte(signature), expected) {
			webhook := &Webhook{ID: id}
			if err := json.Unmarshal(body, webhook); err != nil {
				return nil, fmt.Errorf("%w: decoding the body: %w", ErrInvalidWebhook, err)
			}
			return webhook, nil
		}
	}
	return nil, fmt.Errorf("%w: no signature matches", ErrInvalidWebhook)
}
