package tigerchat

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
)

var someFile = Attachment{ID: strings.Repeat("a", 48), Name: "a<b", Type: "image/png", Size: 3, SHA256: strings.Repeat("b", 64)}

func TestAttachmentVectors(t *testing.T) {
	var cases []struct {
		Body        json.RawMessage
		Attachments []Attachment
	}
	equal(t, json.Unmarshal(must(os.ReadFile("../conformance/attachments.json")), &cases), nil)
	for _, vector := range cases {
		equal(t, append([]Attachment{}, AttachmentsOf(vector.Body)...), vector.Attachments)
	}
}

func TestOnlyTheOptionNamesFiles(t *testing.T) {
	var stored Message
	message := must(newMessage("r", "hi", []PublishOption{Attach(someFile)}))
	equal(t, json.Unmarshal(must(json.Marshal(message)), &stored), nil)
	equal(t, string(must(merge(stored.wire()))["attachments"]), `["`+someFile.ID+`"]`)
	shown := TimelineMessage{Body: []byte(stored.Body)}
	equal(t, []any{shown.Text(), shown.Attachments()}, []any{"hi", []Attachment{someFile}})
	equal(t, must(newMessage("r", shown.Body, []PublishOption{Attach()})), Message{Room: "r", Body: stored.Body})
	is(t, errorOf(newMessage("r", 7, []PublishOption{Attach(someFile)})), ErrBodyUnfit)
}

// withStore answers the next command with a URL that leads to handler.
func (e *fakeEdge) withStore(method string, handler http.HandlerFunc) {
	store := httptest.NewServer(handler)
	e.t.Cleanup(store.Close)
	e.reply(e.expect(method), fmt.Sprintf(`{"url":"%s/?secret","expires_at":"9999999999999","headers":[{"name":"x-signed","value":"yes"}]}`, store.URL))
}

func TestUploadIsRepeatedUntilAFreshURLIsRefused(t *testing.T) {
	e := newFakeEdge(t)
	client, requests := e.connected(Config{}), make(chan string, 3)
	done := background(func() (Attachment, error) { return client.Upload(e.ctx, "r", File{Content: strings.NewReader("abc")}) })
	e.withStore("upload", func(w http.ResponseWriter, r *http.Request) {
		requests <- fmt.Sprint(r.ContentLength, r.Header["X-Signed"], r.Header["Authorization"], string(must(io.ReadAll(r.Body))))
		w.WriteHeader([]int{503, 403, 200}[len(requests)-1])
	})
	e.withStore("upload", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(403) })
	is(t, errorOf(done()), ErrTransferFailed)
	equal(t, []any{len(requests), <-requests, <-requests}, []any{2, "3 [yes] []abc", "3 [yes] []abc"})
}

func TestTransfersEndEarly(t *testing.T) {
	e := newFakeEdge(t)
	client := e.connected(Config{})
	downloaded := background(func() ([]byte, error) { return client.Download(e.ctx, "r", 1, someFile) })
	e.withStore("download", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, "more than three, and no end")
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	})
	is(t, errorOf(downloaded()), ErrAttachmentMismatch)

	ctx, cancel := context.WithCancel(e.ctx)
	file := File{Content: strings.NewReader(strings.Repeat("x", 1<<20)), Progress: func(_, _ int64) { cancel() }}
	uploaded := background(func() (Attachment, error) { return client.Upload(ctx, "r", file) })
	e.withStore("upload", func(_ http.ResponseWriter, r *http.Request) {
		if _, err := io.ReadAll(r.Body); err == nil {
			t.Error("the whole file was sent")
		}
	})
	is(t, errorOf(uploaded()), context.Canceled)
}

func TestAFileIsReadOnceUntilItsMessageIsErased(t *testing.T) {
	e := newFakeEdge(t)
	client := e.connected(Config{})
	file := Attachment{ID: someFile.ID, Size: 3, SHA256: fmt.Sprintf("%x", sha256.Sum256([]byte("abc")))}
	download := func(served string) ([]byte, error) {
		done := background(func() ([]byte, error) { return client.Download(e.ctx, "r", 1, file) })
		e.withStore("download", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, served) })
		return done()
	}

	clear(must(download("abc")))
	equal(t, string(must(download("unread"))), "abc")
	e.push(`"event":{"seq":"2","kind":2,"body":{"erased":"1"}}`)
	is(t, errorOf(download("other")), ErrAttachmentMismatch)

	must(download("abc"))
	client.Close()
	equal(t, len(client.files.files), 0)
}

func TestTheFileCacheDropsTheLeastRecentlyUsed(t *testing.T) {
	var cache fileCache
	content := make([]byte, cachedBytesMax/2)
	for _, digest := range []string{"a", "b", "a", "c"} {
		cache.put(cachedFile{sha256: digest, content: content})
	}
	equal(t, []any{len(cache.files), cache.files[0].sha256}, []any{2, "a"})
}
