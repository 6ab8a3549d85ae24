package tigerchat

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"fmt"
)

// Verify checks that the entry follows the one whose chain value is previous, which is "" for a room's first entry.
// It returns [ErrChainBroken] otherwise. Use it on history that was read without [HistoryQuery.Current]; for a
// subscription, set [SubscribeOptions.Verify].
func (e *Event) Verify(tenantID uint32, room, previous string) error {
	before := make([]byte, sha256.Size)
	if previous != "" {
		before = unhex(previous)
	}
	order := binary.LittleEndian
	for _, content := range e.contentDigests() {
		input := []byte("tigerchat.v1.message")
		for _, field := range [][]byte{
			order.AppendUint32(nil, tenantID), []byte(room), order.AppendUint64(nil, e.Epoch),
			order.AppendUint64(nil, e.Seq), before, []byte(e.Author), order.AppendUint64(nil, uint64(e.Time)),
			unhex(e.Key), order.AppendUint64(nil, e.Parent), {byte(e.Kind)}, []byte(e.ContentType), content,
		} {
			input = append(order.AppendUint32(input, uint32(len(field))), field...)
		}
		if sum := sha256.Sum256(input); hex.EncodeToString(sum[:]) == e.Chain {
			return nil
		}
	}
	return fmt.Errorf("%w at entry %d of %q, for the tenant id %d", ErrChainBroken, e.Seq, room, tenantID)
}

// contentDigests returns the possible values of SHA-256(salt ‖ body). A body that is not JSON arrives as a string,
// which is either its text or its bytes in hexadecimal.
func (e *Event) contentDigests() [][]byte {
	salt := unhex(e.Salt)
	digest := func(body []byte) []byte {
		sum := sha256.Sum256(append(salt[:len(salt):len(salt)], body...))
		return sum[:]
	}
	var text string
	switch {
	case e.Erased && e.Body == nil:
		return [][]byte{unhex(e.Content)}
	case e.Erased || len(salt) != 16:
		// The chain would not cover such a body, or where it begins.
		return nil
	case e.ContentType == "application/json":
		return [][]byte{digest(e.Body)}
	case json.Unmarshal(e.Body, &text) != nil:
		return nil
	}
	if raw := unhex(text); raw != nil {
		return [][]byte{digest([]byte(text)), digest(raw)}
	}
	return [][]byte{digest([]byte(text))}
}

// unhex returns nil for invalid input.
func unhex(text string) []byte {
	raw, err := hex.DecodeString(text)
	if err != nil {
		return nil
	}
	return raw
}
