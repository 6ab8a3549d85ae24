package tigerchat

import (
	"bytes"
	"context"
	cryptorand "crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"time"
	"unicode/utf8"
)

const (
	backoffMin = 250 * time.Millisecond
	backoffMax = 10 * time.Second
	// newKeysMax limits how often one command gets a new key. A fresh key is refused only if a clock is wrong.
	newKeysMax = 8
)

// setOf builds the sets of method_lists.go.
func setOf(methods ...string) map[string]bool {
	set := make(map[string]bool, len(methods))
	for _, method := range methods {
		set[method] = true
	}
	return set
}

// params are the members of a command.
type params map[string]json.RawMessage

// transport carries single attempts of commands.
type transport interface {
	// now returns the time for a new key. It may wait for a connection.
	now(ctx context.Context) (time.Time, error)
	// forgetTime makes now read the time again.
	forgetTime()
	// attempt sends a command once. A failure that a retry may overcome is a temporary [*Error].
	attempt(ctx context.Context, call *call) (json.RawMessage, error)
	// knownEpoch returns the room's epoch, or zero.
	knownEpoch(room string) uint64
	// httpClient returns the client for requests besides commands.
	httpClient() *http.Client
}

// API has the request methods of the protocol, which [Client] and [Admin] share.
//
// A method retries temporary errors and lost replies, under one idempotency key if it writes. If its context ends
// first, a write may or may not have happened.
type API struct {
	transport transport
	// attemptsMax is zero if only the context limits the retries.
	attemptsMax int
	conditions  Conditions
	files       *fileCache
}

// Call sends any method with parameters as on the wire, and decodes its result into result unless that is nil.
// Prefer the typed methods. A "publish" sent this way bypasses the outbox.
func (a API) Call(ctx context.Context, method string, parameters, result any) error {
	if reservedMethods[method] {
		return ErrUnsupported.because("the SDK sends %s itself", method)
	}
	members, err := merge(parameters)
	if err == nil {
		members, err = a.conditions.addTo(method, members)
	}
	if err != nil {
		return err
	}
	raw, err := a.retry(ctx, method, members)
	if err != nil || result == nil {
		return err
	}
	if err := json.Unmarshal(raw, result); err != nil {
		return fmt.Errorf("tigerchat: decoding the result of %s: %w", method, err)
	}
	return nil
}

func (a API) retry(ctx context.Context, method string, members params) (json.RawMessage, error) {
	ownsKey := keyedMethods[method] && members["key"] == nil && members["idempotency_key"] == nil
	call := &call{method: method, members: members, knownEpoch: a.transport.knownEpoch(members.target(method).room)}
	var pauses backoff
	uncertain, newKeys := false, 0
	for attempts := 1; ; attempts++ {
		if ownsKey && members["key"] == nil {
			now, err := a.transport.now(ctx)
			if err != nil {
				return nil, err
			}
			members["key"] = json.RawMessage(`"` + newKey(now) + `"`)
		}
		raw, err := a.transport.attempt(ctx, call)
		var refusal *Error
		if !errors.As(err, &refusal) || errors.Is(err, ErrClosed) || ctx.Err() != nil {
			return raw, err
		}
		switch {
		case attempts == a.attemptsMax, unrepeatableMethods[method] && !keyedMethods[method]:
			return nil, err
		case ownsKey && newKeys < newKeysMax && refusal.allowsNewKey(uncertain):
			delete(members, "key")
			uncertain, newKeys = false, newKeys+1
			if newKeys%2 == 0 {
				a.transport.forgetTime()
			}
		case !refusal.Temporary:
			return nil, err
		case unrepeatableMethods[method] && lateKeyMethods[method] && refusal.mayHaveCommitted() && refusal.Code != ErrUpgradePending:
			// An edge without the feature ignores the key, so a retry could delete a new room of the same name.
			if !call.hasFeature {
				return nil, err
			}
			call.doubt = refusal
		}
		uncertain = uncertain || refusal.mayHaveCommitted()
		if ended := sleep(ctx, pauses.after(refusal)); ended != nil {
			return nil, fmt.Errorf("%w; the last attempt failed: %v", ended, err)
		}
	}
}

// invoke calls a method with the members of all parts.
func invoke[T any](ctx context.Context, a API, method string, parts ...any) (T, error) {
	var result T
	members, err := merge(parts...)
	if err == nil {
		err = a.Call(ctx, method, members, &result)
	}
	return result, err
}

func merge(parts ...any) (params, error) {
	members := params{}
	for _, part := range parts {
		encoded, err := encode(part)
		if err != nil {
			return nil, err
		}
		if string(encoded) != "null" && json.Unmarshal(encoded, &members) != nil {
			return nil, ErrMalformed.because("the parameters must be a JSON object")
		}
	}
	return members, nil
}

// encode is json.Marshal without the escapes for HTML, which would count against the size limits.
func encode(value any) (json.RawMessage, error) {
	var buffer bytes.Buffer
	encoder := json.NewEncoder(&buffer)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(value); err != nil {
		return nil, fmt.Errorf("tigerchat: encoding as JSON: %w", err)
	}
	// The edge would close the connection, and again after each retry.
	if !utf8.Valid(buffer.Bytes()) {
		return nil, ErrBodyUnfit.because("the JSON is not valid UTF-8")
	}
	return bytes.TrimSuffix(buffer.Bytes(), []byte("\n")), nil
}

// newKey returns a UUIDv7 in hexadecimal.
func newKey(now time.Time) string {
	var key [16]byte
	binary.BigEndian.PutUint64(key[:], uint64(now.UnixMilli())<<16)
	cryptorand.Read(key[6:])
	key[6], key[8] = key[6]&0x0f|0x70, key[8]&0x3f|0x80
	return hex.EncodeToString(key[:])
}

func keyTime(key string) (time.Time, error) {
	raw, err := hex.DecodeString(key)
	if err != nil || len(raw) != 16 {
		return time.Time{}, ErrKeyInvalid.asError()
	}
	return time.UnixMilli(int64(binary.BigEndian.Uint64(raw) >> 16)), nil
}

// backoff yields pauses with full jitter: each is random between zero and a limit that doubles.
type backoff struct{ limit time.Duration }

func (b *backoff) next() time.Duration {
	b.limit = min(max(2*b.limit, backoffMin), backoffMax)
	return rand.N(b.limit)
}

// after returns the pause before a refused command is sent again.
func (b *backoff) after(refusal *Error) time.Duration {
	if refusal.RetryAfterMS > 0 && (refusal.Code == ErrRateLimited || refusal.Code == ErrSlowMode) {
		// The server has computed when the command will be admitted.
		return refusal.retryAfter()
	}
	return max(refusal.retryAfter(), b.next())
}

func sleep(ctx context.Context, pause time.Duration) error {
	select {
	case <-time.After(pause):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
