package tigerchat

// Search, which is a request over HTTP to the edge of the client's connection.

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"
)

const (
	// searchAttemptsMax is low, because a person is waiting.
	searchAttemptsMax = 3
	// renewalAttemptsMax applies while the connection replaces an expired token.
	renewalAttemptsMax = 8
	searchTimeout      = 10 * time.Second
)

// SearchOrder is the order of a search's hits.
type SearchOrder string

// The default is ByRelevance.
const (
	ByRelevance SearchOrder = "relevance"
	NewestFirst SearchOrder = "newest"
	OldestFirst SearchOrder = "oldest"
)

// SearchQuery selects a page of messages. It needs Query or a filter.
type SearchQuery struct {
	// Query has words, "phrases" and prefixes*. If it is empty, all messages that pass the filters match.
	Query string   `json:"query"`
	Rooms []string `json:"rooms,omitempty"`
	// Users are the authors.
	Users     []string    `json:"users,omitempty"`
	SinceTime UnixMilli   `json:"since_time,omitzero"`
	UntilTime UnixMilli   `json:"until_time,omitzero"`
	Order     SearchOrder `json:"order,omitzero"`
	// Limit is 20 by default, and at most 100.
	Limit int `json:"limit,omitzero"`
	// Cursor is that of the previous page of the same query.
	Cursor string `json:"cursor,omitzero"`
	// Exclude leaves out the messages with any of these words, "phrases" and prefixes*.
	Exclude string `json:"exclude,omitzero"`
	// HasAttachments selects only messages with files.
	HasAttachments bool `json:"has_attachments,omitzero"`
}

// SearchPage is the result of [Client.Search]. The last page has no Cursor.
type SearchPage struct {
	Hits   []SearchHit `json:"hits"`
	Cursor string      `json:"cursor"`
	// Partial means that a shard does not answer, so hits may be missing.
	Partial bool `json:"partial,omitzero"`
}

// SearchHit is a message that matches.
type SearchHit struct {
	Room   string          `json:"room"`
	Epoch  uint64          `json:"epoch,string"`
	Seq    uint64          `json:"seq,string"`
	User   string          `json:"user"`
	Time   UnixNano        `json:"time,string"`
	Parent uint64          `json:"parent,string"`
	Body   json.RawMessage `json:"body"`
	// Text is a user's own: escape it for display.
	Text       string      `json:"text"`
	Highlights []Highlight `json:"highlights"`
}

// Highlight is a match, as Text[Start:End].
type Highlight struct {
	Start int `json:"start"`
	End   int `json:"end"`
}

// Search returns a page of the messages that match and that the user may read. It waits for a connection, and fails
// with [ErrUnsupported] if the server has no search service.
func (c *Client) Search(ctx context.Context, query SearchQuery) (SearchPage, error) {
	body, err := encode(struct {
		SearchQuery
		Offsets string `json:"offsets"`
	}{query, "utf-8"})
	if err != nil {
		return SearchPage{}, err
	}
	var pauses backoff
	for attempt := 1; ; attempt++ {
		page, err := c.searchOnce(ctx, body)
		refusal, ok := errors.AsType[*Error](err)
		if !ok || errors.Is(err, ErrClosed) {
			return page, err
		}
		mayPass := refusal.Temporary && attempt < searchAttemptsMax || refusal.Code == ErrTokenExpired && attempt < renewalAttemptsMax
		if !mayPass {
			return page, err
		}
		if err := sleep(ctx, pauses.after(refusal)); err != nil {
			return page, err
		}
	}
}

func (c *Client) searchOnce(ctx context.Context, body []byte) (SearchPage, error) {
	if _, err := c.connection(ctx); err != nil {
		return SearchPage{}, err
	}
	c.mu.Lock()
	address, token := "http"+strings.TrimSuffix(strings.TrimPrefix(c.state.Edge, "ws"), "ws")+"search", c.token
	c.mu.Unlock()
	limited, cancel := context.WithTimeout(ctx, searchTimeout)
	defer cancel()
	status, text, err := exchange(limited, c.httpClient(), http.MethodPost, address, func(request *http.Request) {
		request.Header.Set("Authorization", "Bearer "+token)
		request.Header.Set("Content-Type", "application/json")
		if c.config.As != "" {
			request.Header.Set("TigerChat-As", url.PathEscape(c.config.As))
		}
		request.Body, request.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
	}, frameBytesMax)
	if err != nil {
		return SearchPage{}, cmp.Or(context.Cause(ctx), error(ErrOutcomeUnknown.because("%s does not answer: %v", address, err)))
	}
	var reply struct {
		SearchPage
		Error *Error `json:"error"`
	}
	switch err := json.Unmarshal(text, &reply); {
	case err == nil && reply.Error != nil:
		return SearchPage{}, reply.Error
	case err == nil && status == http.StatusOK:
		return reply.SearchPage, nil
	case status == http.StatusNotFound:
		return SearchPage{}, ErrUnsupported.because("the server has no search")
	}
	return SearchPage{}, textError(address, status, text)
}
