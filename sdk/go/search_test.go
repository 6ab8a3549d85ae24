package tigerchat

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
)

// searchRoute answers searches itself, and leaves other requests to the network.
type searchRoute func(*http.Request) (status int, body string)

func (route searchRoute) RoundTrip(request *http.Request) (*http.Response, error) {
	if request.URL.Path != "/v1/search" {
		return http.DefaultTransport.RoundTrip(request)
	}
	status, body := route(request)
	response := httptest.NewRecorder()
	response.WriteHeader(status)
	response.WriteString(body)
	return response.Result(), nil
}

func TestSearchWaitsForTheNextToken(t *testing.T) {
	e := newFakeEdge(t)
	var tokens atomic.Int32
	requests := make(chan string, renewalAttemptsMax)
	route := searchRoute(func(r *http.Request) (int, string) {
		requests <- r.Header.Get("TigerChat-As") + string(must(io.ReadAll(r.Body)))
		if r.Header.Get("Authorization") == "Bearer t1" {
			return 401, fmt.Sprintf(`{"error":{"code":%d}}`, int(ErrTokenExpired))
		}
		return 200, `{"hits":[{"seq":"9","time":"5","text":"é cat","highlights":[{"start":3,"end":6}]}],"cursor":"next","partial":true}`
	})
	token := func(context.Context) (string, error) { return fmt.Sprint("t", tokens.Add(1)), nil }
	client := e.connected(Config{Token: token, As: "zoë", HTTPClient: &http.Client{Transport: route}})
	query := SearchQuery{Query: "cat", Order: NewestFirst, Exclude: "dog", HasAttachments: true}
	done := background(func() (SearchPage, error) { return client.Search(e.ctx, query) })
	equal(t, <-requests, `zo%C3%AB{"query":"cat","order":"newest","exclude":"dog","has_attachments":true,"offsets":"utf-8"}`)
	e.socket.Close(closeTokenExpired, "")
	e.login("ada", "c1")
	page := must(done())
	equal(t, page.Partial, true)
	hit := page.Hits[0]
	equal(t, []any{hit.Seq, hit.Text[hit.Highlights[0].Start:hit.Highlights[0].End], page.Cursor}, []any{uint64(9), "cat", "next"})
}
