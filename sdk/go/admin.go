package tigerchat

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync/atomic"
	"time"
)

const (
	adminAttemptsMax = 8
	// adminTimeout limits one attempt. It is longer than an edge waits for the shard.
	adminTimeout = 30 * time.Second
)

// AdminConfig configures an [Admin].
type AdminConfig struct {
	// Edges are base URLs such as "https://chat.example.com". A failed attempt moves on to the next.
	Edges []string
	// Token is called for each request. A server token has every right in its tenant.
	Token TokenFunc
	// HTTPClient is [http.DefaultClient] by default.
	HTTPClient *http.Client
}

// Admin calls methods over HTTP, for a backend that administers rooms. It is safe for concurrent use, and needs no
// closing. A method makes up to 8 attempts. Its keys come from the local clock, as the times in tokens do. It
// remembers no epochs: a write has only the conditions that the caller gives.
type Admin struct {
	API
	http httpTransport
}

// NewAdmin checks the configuration. It does not contact the server.
func NewAdmin(config AdminConfig) (*Admin, error) {
	edges, err := edgeURLs(config.Edges, "http", "/v1/rpc")
	if err != nil {
		return nil, err
	}
	if config.Token == nil {
		return nil, errors.New("tigerchat: the configuration has no Token")
	}
	client := cmp.Or(config.HTTPClient, http.DefaultClient)
	return httpTransport{edges: edges, token: config.Token, client: client, edge: new(atomic.Uint32)}.admin(), nil
}

// As returns an Admin whose commands have the standing of this user, and no more. It needs a server token.
func (a *Admin) As(user string) *Admin {
	acting := a.http
	acting.as = &user
	return acting.admin()
}

// Publish stores a message whose body is any value that encodes as JSON, as in [Client.Enqueue].
func (a *Admin) Publish(ctx context.Context, room string, body any, options ...PublishOption) (Receipt, error) {
	message, err := newMessage(room, body, options)
	if err != nil {
		return Receipt{}, err
	}
	return invoke[Receipt](ctx, a.API, "publish", message.wire())
}

type httpTransport struct {
	edges  []string
	token  TokenFunc
	client *http.Client
	edge   *atomic.Uint32
	// as is a pointer so that an empty name is refused by the edge, and does not act with the server's rights.
	as *string
}

func (t httpTransport) admin() *Admin {
	return &Admin{API{transport: t, attemptsMax: adminAttemptsMax}, t}
}

func (t httpTransport) now(context.Context) (time.Time, error) { return time.Now(), nil }

func (t httpTransport) forgetTime() {}

func (t httpTransport) knownEpoch(string) uint64 { return 0 }

func (t httpTransport) httpClient() *http.Client { return t.client }

func (t httpTransport) attempt(ctx context.Context, call *call) (json.RawMessage, error) {
	edge := t.edge.Load()
	var status struct {
		Features []string `json:"features"`
	}
	if call.members.hasConditions(call.method) || call.members.feature(call.method) != "" {
		// HTTP has no connect that would list the features. If this fails, nothing was sent, so a deletion may be retried.
		call.hasFeature = true
		raw, err := t.send(ctx, edge, "status", params{})
		if err != nil {
			return nil, err
		}
		if err := json.Unmarshal(raw, &status); err != nil {
			return nil, fmt.Errorf("tigerchat: decoding the result of status: %w", err)
		}
	}
	members, err := call.prepare(status.Features)
	if err != nil {
		return nil, err
	}
	return t.send(ctx, edge, call.method, members)
}

func (t httpTransport) send(ctx context.Context, edge uint32, method string, members params) (json.RawMessage, error) {
	// Requests are independent of each other, so a local read could miss the caller's own write.
	if replicaReadMethods[method] && members["consistency"] == nil {
		members["consistency"] = json.RawMessage(`"linearizable"`)
	}
	body, err := encode(object{"id": 1, "as": t.as, method: members})
	if err != nil {
		return nil, err
	}
	token, err := t.token(ctx)
	if err != nil {
		return nil, fmt.Errorf("tigerchat: getting a token: %w", err)
	}
	result, err := t.post(ctx, t.edges[edge%uint32(len(t.edges))], token, method, body)
	if err != nil && ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	if refusal, ok := errors.AsType[*Error](err); ok && refusal.mayHaveCommitted() {
		t.edge.CompareAndSwap(edge, edge+1)
	}
	return result, err
}

func (t httpTransport) post(ctx context.Context, url, token, method string, body []byte) (json.RawMessage, error) {
	ctx, cancel := context.WithTimeout(ctx, adminTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Authorization", "Bearer "+token)
	request.Header.Set("Content-Type", "application/json")
	response, err := t.client.Do(request)
	if err != nil {
		return nil, ErrOutcomeUnknown.because("%v", err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(io.LimitReader(response.Body, frameBytesMax))
	if err != nil {
		return nil, ErrOutcomeUnknown.because("reading the response of %s: %v", url, err)
	}
	var reply params
	if json.Unmarshal(text, &reply) == nil {
		if refusal := new(Error); json.Unmarshal(reply["error"], refusal) == nil && refusal.Code != 0 {
			return nil, refusal
		}
		if result := reply[method]; result != nil {
			return result, nil
		}
	}
	return nil, textError(url, response.StatusCode, text)
}

// textError explains a response that is not JSON. The gateway's own errors are a line of text that begins with the
// code. Any other text is from a proxy.
func textError(url string, status int, text []byte) error {
	code := Code(0)
	if _, err := fmt.Sscanf(string(text), "%5d", &code); err == nil && code.Name() != "" {
		return code.because("%s answered %.200q", url, bytes.TrimSpace(text))
	}
	if status >= http.StatusInternalServerError {
		return ErrOutcomeUnknown.because("%s answered with status %d", url, status)
	}
	return fmt.Errorf("tigerchat: %s answered with status %d and %.200q", url, status, text)
}
