package tigerchat

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"reflect"
	"testing"
	"time"

	"github.com/coder/websocket"
)

// fakeEdge lets a test play the server's side, frame by frame.
type fakeEdge struct {
	t        *testing.T
	ctx      context.Context
	url      string
	accepted chan *websocket.Conn
	socket   *websocket.Conn
	// features are listed by the next login.
	features []string
	// tenant is that of the next login. token is the last one that the client has identified.
	tenant uint32
	token  any
}

type command struct {
	id      uint64
	method  string
	members object
}

func newFakeEdge(t *testing.T) *fakeEdge {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	e := &fakeEdge{t: t, ctx: ctx, accepted: make(chan *websocket.Conn, 16)}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if socket, err := websocket.Accept(w, r, &websocket.AcceptOptions{Subprotocols: []string{subprotocol}}); err == nil {
			e.accepted <- socket
		}
	}))
	t.Cleanup(func() { cancel(); server.Close() })
	e.url = server.URL
	return e
}

func (e *fakeEdge) start(config Config) *Client {
	config.Edges = []string{e.url}
	if config.Token == nil {
		config.Token = StaticToken("token")
	}
	e.token = nil
	client := must(New(e.ctx, config))
	e.t.Cleanup(func() { client.Close() })
	return client
}

func (e *fakeEdge) connected(config Config) *Client {
	client := e.start(config)
	e.login("ada", "c1")
	must(client.connection(e.ctx))
	return client
}

// accept cuts the current connection, and returns the login of the next.
func (e *fakeEdge) accept() command {
	if e.socket != nil {
		e.socket.CloseNow()
	}
	select {
	case e.socket = <-e.accepted:
	case <-e.ctx.Done():
		e.t.Fatal("the client did not connect")
	}
	return e.expect("connect")
}

func (e *fakeEdge) login(user, cluster string) command {
	login := e.accept()
	e.reply(login, fmt.Sprintf(`{"user":%q,"cluster":%q,"ping_ms":600000,"server_time":"%d",
		"limits":{"frame":65536,"body":16384,"inflight":8,"questions":2,"rooms":200},"features":%s}`,
		user, cluster, time.Now().UnixMilli(), must(json.Marshal(e.features))))
	if token := login.members["token"]; token != e.token {
		e.token = token
		e.reply(e.expect("whoami"), fmt.Sprintf(`{"user":%q,"tenant":%d}`, user, e.tenant))
	}
	return login
}

func (e *fakeEdge) expect(method string) command {
	e.t.Helper()
	_, text, err := e.socket.Read(e.ctx)
	var frame object
	if err != nil || json.Unmarshal(text, &frame) != nil || frame[method] == nil {
		e.t.Fatalf("expected %s, got %s (%v)", method, text, err)
	}
	return command{uint64(frame["id"].(float64)), method, frame[method].(object)}
}

func (e *fakeEdge) send(text string) {
	e.t.Helper()
	if err := e.socket.Write(e.ctx, websocket.MessageText, []byte(text)); err != nil {
		e.t.Fatal(err)
	}
}

func (e *fakeEdge) reply(to command, result string) {
	e.send(fmt.Sprintf(`{"id":%d,%q:%s}`, to.id, to.method, result))
}

func (e *fakeEdge) refuse(to command, code Code) {
	refusal := code.asError()
	refusal.RetryAfterMS = 1
	e.send(fmt.Sprintf(`{"id":%d,"error":%s}`, to.id, must(json.Marshal(refusal))))
}

func (e *fakeEdge) push(members string) { e.send(`{"push":{"room":"r",` + members + `}}`) }

// sync returns when the client has handled all frames so far. It fails if the client has sent anything else.
func (e *fakeEdge) sync(client *Client) {
	e.t.Helper()
	done := background(func() (any, error) { return nil, client.Ping(e.ctx) })
	e.reply(e.expect("ping"), "{}")
	must(done())
}

func background[T any](work func() (T, error)) func() (T, error) {
	var value T
	var err error
	done := make(chan struct{})
	go func() { defer close(done); value, err = work() }()
	return func() (T, error) { <-done; return value, err }
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func errorOf[T any](_ T, err error) error { return err }

func equal(t *testing.T, got, want any) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %#v, want %#v", got, want)
	}
}

func is(t *testing.T, err, target error) {
	t.Helper()
	if !errors.Is(err, target) {
		t.Fatalf("got the error %v, want %v", err, target)
	}
}
