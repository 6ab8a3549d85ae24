package tigerchat

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

func finalError(ctx context.Context, client *Client) (err error) {
	for state := range client.States(ctx) {
		if state.Status == Closed {
			return state.Err
		}
	}
	return errors.New("the client is still open")
}

func TestEdgeURLs(t *testing.T) {
	edges := []string{"http://a:1", "wss://b/chat/", "https://c/chat/v1/ws"}
	equal(t, must(edgeURLs(edges, "ws", "/v1/ws")), []string{"ws://a:1/v1/ws", "wss://b/chat/v1/ws", "wss://c/chat/v1/ws"})
	for _, edge := range []string{"", "host:7878", "ftp://host", "ws://u:secret@host", "ws://host?token=secret"} {
		if _, err := edgeURLs([]string{edge}, "ws", ""); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q gave %v", edge, err)
		}
	}
}

func TestBackoffHasFullJitter(t *testing.T) {
	for attempt, limit := range []time.Duration{250, 500, 1000, 2000, 4000, 8000, 10_000, 10_000} {
		limit *= time.Millisecond
		least, most := limit, time.Duration(0)
		for range 1000 {
			var pauses backoff
			for range attempt {
				pauses.next()
			}
			pause := pauses.next()
			least, most = min(least, pause), max(most, pause)
		}
		if least > limit/10 || most < limit*9/10 || most > limit {
			t.Errorf("attempt %d paused from %v to %v", attempt, least, most)
		}
	}
}

func TestFloorsAreKeptPerShardUntilARestore(t *testing.T) {
	e := newFakeEdge(t)
	client := e.connected(Config{})
	for _, commit := range []string{`"op":"9","shard":1`, `"op":"4","shard":2`, `"op":"7","shard":1`} {
		done := background(func() (Room, error) { return client.OpenRoom(e.ctx, "r") })
		e.reply(e.expect("room_open"), "{"+commit+"}")
		must(done())
	}
	login := e.accept()
	equal(t, login.members, object{"token": "token", "cluster": "c1", "floors": object{"1": 9.0, "2": 4.0}})
	e.refuse(login, ErrClusterReplaced)
	e.socket.Read(e.ctx)
	equal(t, e.accept().members, object{"token": "token", "floors": object{}})
}

func TestRefusedTokensAreReplacedAndThenCloseTheClient(t *testing.T) {
	e, calls := newFakeEdge(t), 0
	client := e.start(Config{Token: func(context.Context) (string, error) {
		if calls++; calls == 1 {
			return "", ErrForbidden
		}
		return fmt.Sprint(calls), nil
	}})
	for _, token := range []string{"2", "3", "4"} {
		login := e.accept()
		equal(t, login.members["token"], token)
		e.refuse(login, ErrUnauthenticated)
	}
	is(t, finalError(e.ctx, client), ErrUnauthenticated)
	is(t, client.Ping(e.ctx), ErrClosed)
}

func TestAnotherUserClosesTheClient(t *testing.T) {
	e := newFakeEdge(t)
	client := e.connected(Config{})
	e.login("bob", "c1")
	is(t, finalError(e.ctx, client), ErrUserChanged)
}

func TestAFinalCloseCodeClosesTheClient(t *testing.T) {
	e := newFakeEdge(t)
	client := e.connected(Config{})
	e.socket.Close(3501, "")
	is(t, finalError(e.ctx, client), ErrClosed)
}

func TestATimeoutNamesTheConnectionError(t *testing.T) {
	e := newFakeEdge(t)
	client := e.start(Config{Token: func(context.Context) (string, error) { return "", errors.New("backend down") }})
	for state := range client.States(e.ctx) {
		if state.Err != nil {
			break
		}
	}
	ctx, cancel := context.WithTimeout(e.ctx, 0)
	defer cancel()
	_, err := client.WhoAmI(ctx)
	is(t, err, context.DeadlineExceeded)
	if !strings.Contains(err.Error(), "backend down") {
		t.Error(err)
	}
}

func TestASecondRefusedKeyReadsTheServersTimeAgain(t *testing.T) {
	e := newFakeEdge(t)
	client := e.connected(Config{})
	done := background(func() (Receipt, error) { return client.Publish(e.ctx, "r", "x") })
	e.refuse(e.expect("publish"), ErrKeyTooOld)
	e.refuse(e.expect("publish"), ErrKeyTooOld)

	e.socket = nil
	e.login("ada", "c1")
	e.reply(e.expect("publish"), `{"seq":"1"}`)
	equal(t, must(done()).Seq, uint64(1))
}

func TestACallsSecondRefusedKeyReadsTheServersTimeAgain(t *testing.T) {
	e := newFakeEdge(t)
	client := e.connected(Config{})
	done := background(func() (Receipt, error) { return client.Edit(e.ctx, "r", 1, "new") })
	e.refuse(e.expect("edit"), ErrKeyTooOld)
	e.refuse(e.expect("edit"), ErrKeyTooOld)

	e.socket = nil
	e.login("ada", "c1")
	e.reply(e.expect("edit"), `{"seq":"2"}`)
	equal(t, must(done()).Seq, uint64(2))
}

func TestACallReplacesItsKeyOnlyIfItWasNeverStored(t *testing.T) {
	e := newFakeEdge(t)
	client := e.connected(Config{})
	done := background(func() (Receipt, error) { return client.Edit(e.ctx, "r", 1, "new") })
	first := e.expect("edit")
	e.refuse(first, ErrKeyTooOld)
	second := e.expect("edit")
	e.refuse(second, ErrOutcomeUnknown)
	third := e.expect("edit")
	e.refuse(third, ErrKeyTooOld)
	is(t, errorOf(done()), ErrKeyTooOld)
	equal(t, first.members["key"] == second.members["key"], false)
	equal(t, third.members["key"], second.members["key"])
}

func TestDeleteRoomIsNotRepeated(t *testing.T) {
	e := newFakeEdge(t)
	client := e.connected(Config{})
	done := background(func() (Room, error) { return client.DeleteRoom(e.ctx, "r") })
	e.refuse(e.expect("room_delete"), ErrRateLimited)
	e.expect("room_delete")
	e.login("ada", "c1")
	is(t, errorOf(done()), ErrOutcomeUnknown)
}

func TestAdminRetriesOnAnotherEdgeWithTheSameKey(t *testing.T) {
	keys := make(chan any, adminAttemptsMax)
	serve := func(status int, text string) string {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			var frame struct{ Publish object }
			json.NewDecoder(r.Body).Decode(&frame)
			keys <- frame.Publish["key"]
			w.WriteHeader(status)
			fmt.Fprint(w, text)
		}))
		t.Cleanup(server.Close)
		return server.URL
	}
	edges := []string{serve(502, "<html>"), serve(200, `{"id":1,"publish":{"seq":"5"}}`)}
	admin := must(NewAdmin(AdminConfig{Edges: edges, Token: StaticToken("token")}))
	equal(t, must(admin.Publish(t.Context(), "r", "hi")).Seq, uint64(5))
	first := <-keys
	equal(t, len(first.(string)), 32)
	equal(t, <-keys, first)

	admin = must(NewAdmin(AdminConfig{Edges: []string{serve(404, "10009 route_unknown")}, Token: StaticToken("token")}))
	is(t, admin.Ping(t.Context()), ErrRouteUnknown)
}

func TestATokenCallbackThatHasWorkedIsAskedUntilItWorksAgain(t *testing.T) {
	e := newFakeEdge(t)
	client := e.connected(Config{Token: func(context.Context) (string, error) { return "cached", nil }})
	keys := credentials{token: "cached"}
	for range refusedTokensMax {
		client.judge(ErrTokenExpired.asError(), &keys)
		client.judge(ErrUnauthenticated.asError(), &keys)
	}
	equal(t, keys.token, "")
	e.refuse(e.accept(), ErrTokenExpired)
	e.socket.Read(e.ctx)
	e.login("ada", "c1")
	e.sync(client)
}

func TestAnExpiredStaticTokenClosesTheClient(t *testing.T) {
	e := newFakeEdge(t)
	client := e.connected(Config{})
	for range refusedTokensMax {
		e.refuse(e.accept(), ErrTokenExpired)
		e.socket.Read(e.ctx)
	}
	is(t, finalError(e.ctx, client), ErrTokenExpired)
}

func TestARevokedTokenClosesTheClientAtOnce(t *testing.T) {
	e := newFakeEdge(t)
	client := e.connected(Config{Token: func(context.Context) (string, error) { return newKey(time.Now()), nil }})
	e.refuse(e.accept(), ErrTokenRevoked)
	is(t, finalError(e.ctx, client), ErrTokenRevoked)
}

func TestTheTokenCallbackCanLogOut(t *testing.T) {
	e := newFakeEdge(t)
	client := e.start(Config{Token: func(context.Context) (string, error) { return "", fmt.Errorf("401: %w", ErrLoggedOut) }})
	is(t, finalError(e.ctx, client), ErrLoggedOut)
}

func TestALongErrorPageCountsAsAnInvalidToken(t *testing.T) {
	e := newFakeEdge(t)
	is(t, finalError(e.ctx, e.start(Config{Token: StaticToken(strings.Repeat("<p>", 100_000))})), ErrUnauthenticated)
	equal(t, len(e.accepted), 0)
}
