package tigerchat

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestChangesContinuesAtEachCursorAndWaitsOnlyAtTheEnd(t *testing.T) {
	replies := map[string]string{
		"now 0":  `{"changes":{"items":[{"room":"a","epoch":"3","gap":{"first":"7"}}],"cursor":"x","more":true}}`,
		"x 0":    `{"changes":{"items":[{"room":"a","epoch":"3","event":{"seq":"7"}},{"room":"a","epoch":"3","deleted":true}],"cursor":"y"}}`,
		"y 5000": `{"error":{"code":14012,"name":"cursor_expired"}}`,
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var request struct{ Changes map[string]any }
		if err := json.NewDecoder(r.Body).Decode(&request); err != nil || request.Changes["prefix"] != "a" {
			t.Errorf("request %v: %v", request, err)
		}
		_, _ = fmt.Fprint(w, replies[fmt.Sprintf("%v %v", request.Changes["after"], request.Changes["wait_ms"])])
	}))
	defer server.Close()
	token := func(context.Context) (string, error) { return "t", nil }
	admin, err := NewAdmin(AdminConfig{Edges: []string{server.URL}, Token: token})
	if err != nil {
		t.Fatal(err)
	}
	var items []Change
	for page, failure := range admin.Changes(t.Context(), ChangesQuery{After: "now", Prefix: "a"}) {
		items, err = append(items, page.Items...), failure
	}
	if !errors.Is(err, ErrCursorExpired) || len(items) != 3 || items[0].Gap.First != 7 || items[1].Event.Seq != 7 || !items[2].Deleted {
		t.Fatalf("got %+v and %v", items, err)
	}
}
