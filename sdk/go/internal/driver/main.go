// Command driver connects the SDK to the conformance suite. docs/internals/testing/sdk-conformance.md has its protocol.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log"
	"os"
	"sync"
	"time"

	"tigerchat"
	"tigerchat/backend"
	"tigerchat/filestore"
)

type object = map[string]any

type command struct {
	Do, Outbox, Token, Room, Method, Algorithm, Key, User, URL, As string

	ID             json.RawMessage
	Edges          []string
	Verify, Server bool
	Since          *tigerchat.Position
	Last           int
	Body, Params   json.RawMessage
	TTL            float64
	Cap            map[string][]backend.Right
}

type driver struct {
	client *tigerchat.Client
	verify bool
	// unsubscribe ends a room's subscription, and waits for that.
	unsubscribe map[string]func()

	mu      sync.Mutex
	output  *json.Encoder
	waiting []chan string
	// resumed is closed unless the consumer is paused.
	resumed chan struct{}
}

func main() {
	d := &driver{unsubscribe: map[string]func(){}, output: json.NewEncoder(os.Stdout), resumed: make(chan struct{})}
	close(d.resumed)
	for input := json.NewDecoder(os.Stdin); ; {
		var c command
		if err := input.Decode(&c); err == io.EOF {
			break
		} else if err != nil {
			log.Fatal(err)
		}
		d.handle(context.Background(), c)
	}
	if d.client != nil {
		d.client.Close()
	}
}

func (d *driver) handle(ctx context.Context, c command) {
	switch c.Do {
	case "connect":
		d.connect(ctx, c)
	case "token", "pause", "resume":
		d.control(c)
	case "subscribe":
		ctx, cancel := context.WithCancel(ctx)
		done := make(chan struct{})
		d.unsubscribe[c.Room] = func() { cancel(); <-done }
		go func() { defer close(done); d.follow(ctx, c) }()
	case "unsubscribe":
		if stop := d.unsubscribe[c.Room]; stop != nil {
			stop()
		}
	case "publish":
		pending, err := d.client.Enqueue(ctx, c.Room, c.Body)
		if err != nil {
			d.answer(c, nil, err)
			return
		}
		d.emit(object{"type": "queued", "id": c.ID})
		go func() { receipt, err := pending.Wait(ctx); d.answer(c, receipt, err) }()
	case "call":
		go d.call(ctx, d.client.API, c)
	case "admin":
		admin, err := tigerchat.NewAdmin(tigerchat.AdminConfig{Edges: []string{c.URL}, Token: tigerchat.StaticToken(c.Token)})
		if err != nil {
			log.Fatal(err)
		}
		if c.As != "" {
			admin = admin.As(c.As)
		}
		go d.call(ctx, admin.API, c)
	case "mint":
		token, err := mint(c)
		d.answer(c, object{"token": token}, err)
	default:
		log.Fatalf("unknown command %q", c.Do)
	}
}

func (d *driver) control(c command) {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch c.Do {
	case "token":
		d.waiting[0] <- c.Token
		d.waiting = d.waiting[1:]
	case "pause":
		d.resumed = make(chan struct{})
	case "resume":
		close(d.resumed)
	}
}

func (d *driver) connect(ctx context.Context, c command) {
	config := tigerchat.Config{Edges: c.Edges, Token: d.token}
	var err error
	if c.Outbox != "" {
		if config.Store, err = filestore.Open(c.Outbox); err != nil {
			log.Fatal(err)
		}
	}
	if d.client, err = tigerchat.New(ctx, config); err != nil {
		log.Fatal(err)
	}
	d.verify = c.Verify
	go func() {
		for state := range d.client.States(ctx) {
			d.emit(object{"type": "state", "state": state.Status, "code": code(state.Err)})
		}
	}()
}

func (d *driver) token(ctx context.Context) (string, error) {
	answer := make(chan string, 1)
	d.mu.Lock()
	d.waiting = append(d.waiting, answer)
	d.mu.Unlock()
	d.emit(object{"type": "token_request"})
	select {
	case token := <-answer:
		return token, nil
	case <-ctx.Done():
		return "", ctx.Err()
	}
}

func (d *driver) follow(ctx context.Context, c command) {
	options := tigerchat.SubscribeOptions{Since: c.Since, Last: c.Last, Verify: d.verify}
	subscription, err := d.client.Subscribe(ctx, c.Room, &options)
	if err == nil {
		defer subscription.Close()
	}
	for err == nil {
		d.mu.Lock()
		resumed := d.resumed
		d.mu.Unlock()
		select {
		case <-resumed:
		case <-ctx.Done():
		}
		var update tigerchat.Update
		update, err = subscription.Next(ctx)
		switch update := update.(type) {
		case *tigerchat.Event:
			d.emit(struct {
				Type string `json:"type"`
				Room string `json:"room"`
				*tigerchat.Event
			}{"event", c.Room, update})
		case tigerchat.Live:
			d.emit(object{"type": "live", "room": c.Room})
		case tigerchat.Discontinuity:
			d.emit(object{"type": "discontinuity", "room": c.Room, "reason": update.Reason, "first": update.First})
		}
	}
	if errors.Is(err, tigerchat.ErrChainBroken) {
		d.emit(object{"type": "ended", "room": c.Room, "code": "chain"})
	} else if ctx.Err() == nil {
		d.emit(object{"type": "ended", "room": c.Room, "code": code(err)})
	}
}

func (d *driver) call(ctx context.Context, api tigerchat.API, c command) {
	var result json.RawMessage
	err := api.Call(ctx, c.Method, c.Params, &result)
	d.answer(c, result, err)
}

func mint(c command) (string, error) {
	newSigner := backend.NewSigner
	if c.Algorithm == "HS256" {
		newSigner = backend.NewSecretSigner
	}
	signer, err := newSigner([]byte(c.Key))
	if err != nil {
		return "", err
	}
	lifetime := time.Duration(c.TTL * float64(time.Second))
	return signer.Mint(backend.Claims{User: c.User, Lifetime: lifetime, Cap: c.Cap, Server: c.Server})
}

func code(err error) (code tigerchat.Code) {
	errors.As(err, &code)
	return code
}

func (d *driver) answer(c command, result any, err error) {
	if err != nil {
		d.emit(object{"type": "error", "id": c.ID, "code": code(err), "name": code(err).Name(), "message": err.Error()})
	} else {
		d.emit(object{"type": "result", "id": c.ID, "result": result})
	}
}

func (d *driver) emit(line any) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.output.Encode(line); err != nil {
		log.Fatal(err)
	}
}
