// Command driver connects the SDK to the conformance suite. docs/internals/testing/sdk-drivers.md has its protocol.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"strings"
	"sync"
	"time"

	"tigerchat"
	"tigerchat/backend"
	"tigerchat/filestore"
)

type object = map[string]any

type command struct {
	Do, Outbox, Token, Room, Method, Algorithm, Key, User, URL, As, Name, View, Side, Message string

	At, Emoji       string
	Tenant          uint32
	Content         string
	Attachment      *tigerchat.Attachment
	Entry           json.Number
	Replies         *bool
	Notices, Remove bool
	Background      bool
	MentionRoom     bool `json:"mention_room"`
	Mentions        []string
	Seq, Thread     json.Number
	PageSize        int `json:"page_size"`
	ID, Target      json.RawMessage
	Edges           []string
	Verify, Server  bool
	Relay           bool
	Since           *tigerchat.Position
	Last, Limit     int
	Body, Params    json.RawMessage
	TTL             float64
	Cap             map[string][]backend.Right
}

type driver struct {
	client *tigerchat.Client
	verify bool
	// unsubscribe ends the subscription with a room and a name, and waits for that.
	unsubscribe map[[2]string]func()
	published   map[string]*tigerchat.Pending
	views       map[string]*view

	mu      sync.Mutex
	output  *json.Encoder
	waiting []chan string
	// resumed is closed unless the consumer is paused.
	resumed chan struct{}
}

func main() {
	d := &driver{
		unsubscribe: map[[2]string]func(){}, published: map[string]*tigerchat.Pending{}, views: map[string]*view{},
		output: json.NewEncoder(os.Stdout), resumed: make(chan struct{}),
	}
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
		d.unsubscribe[[2]string{c.Room, c.Name}] = func() { cancel(); <-done }
		go func() { defer close(done); d.follow(ctx, c) }()
	case "unsubscribe":
		if stop := d.unsubscribe[[2]string{c.Room, c.Name}]; stop != nil {
			stop()
		}
	case "publish", "change":
		pending, err := d.enqueue(ctx, c)
		if err != nil {
			d.answer(c, nil, err)
			return
		}
		d.published[string(c.ID)] = pending
		d.emit(object{"type": "queued", "id": c.ID})
		go func() { receipt, err := pending.Wait(ctx); d.answer(c, receipt, err) }()
	case "cancel":
		d.answerCancel(c, d.published[string(c.Target)].Cancel(ctx))
	case "read":
		pending, err := d.client.EnqueueRead(ctx, c.Room, number(c.Seq))
		if err != nil {
			d.answer(c, nil, err)
			return
		}
		go func() { marker, err := pending.Wait(ctx); d.answer(c, marker, err) }()
	case "upload":
		go d.upload(ctx, c)
	case "download":
		go d.download(ctx, c)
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
		d.handleState(ctx, c)
	}
}

func (d *driver) handleState(ctx context.Context, c command) {
	var err error
	result := object{}
	switch c.Do {
	case "set_token":
		d.client.SetToken(tigerchat.StaticToken(c.Token))
	case "background":
		d.client.SetBackground(c.Background)
	case "logout":
		err = d.client.Logout(ctx)
	case "failed":
		result["failed"] = d.failed()
	case "failed_retry":
		_, err = d.client.Retry(ctx, number(c.Entry))
	case "failed_cancel":
		err = d.client.Cancel(ctx, number(c.Entry))
	default:
		d.handleView(ctx, c)
		return
	}
	d.answer(c, result, err)
}

func (d *driver) failed() (entries []object) {
	for _, failure := range d.client.Failed() {
		message := failure.Message
		body := json.RawMessage(cmp.Or(message.Body, "null"))
		entries = append(entries, object{"id": fmt.Sprint(message.ID), "room": message.Room, "body": body, "code": code(failure.Err)})
	}
	return entries
}

func (d *driver) enqueue(ctx context.Context, c command) (*tigerchat.Pending, error) {
	switch seq := number(c.Seq); {
	case c.Do == "publish":
		return d.client.Enqueue(ctx, c.Room, c.Body, c.publishOptions()...)
	case c.Method == "edit":
		return d.client.EnqueueEdit(ctx, c.Room, seq, c.Body)
	case c.Method == "erase":
		return d.client.EnqueueErase(ctx, c.Room, seq)
	case c.Remove:
		return d.client.EnqueueUnreact(ctx, c.Room, seq, c.Emoji)
	default:
		return d.client.EnqueueReact(ctx, c.Room, seq, c.Emoji)
	}
}

func (c command) publishOptions() []tigerchat.PublishOption {
	options := []tigerchat.PublishOption{tigerchat.Mention(c.Mentions...)}
	if c.MentionRoom {
		options = append(options, tigerchat.MentionRoom())
	}
	if c.Attachment != nil {
		options = append(options, tigerchat.Attach(*c.Attachment))
	}
	return options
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
	config := tigerchat.Config{Edges: c.Edges, Token: d.token, User: c.User, TenantID: c.Tenant}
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
	emit := func(line object) {
		if line["room"] = c.Room; c.Name != "" {
			line["name"] = c.Name
		}
		d.emit(line)
	}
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
				Name string `json:"name,omitzero"`
				*tigerchat.Event
			}{"event", c.Room, c.Name, update})
		case tigerchat.Live:
			emit(object{"type": "live"})
		case tigerchat.Discontinuity:
			emit(object{"type": "discontinuity", "reason": update.Reason, "first": update.First})
		}
	}
	if errors.Is(err, tigerchat.ErrChainBroken) {
		emit(object{"type": "ended", "code": "chain"})
	} else if ctx.Err() == nil {
		emit(object{"type": "ended", "code": code(err)})
	}
}

func (d *driver) call(ctx context.Context, api tigerchat.API, c command) {
	var result json.RawMessage
	err := api.Call(ctx, c.Method, c.Params, &result)
	d.answer(c, result, err)
}

func (d *driver) upload(ctx context.Context, c command) {
	file := tigerchat.File{Name: "note.txt", Type: "text/plain", Content: strings.NewReader(c.Content)}
	attachment, err := d.client.Upload(ctx, c.Room, file)
	d.answer(c, attachment, err)
}

func (d *driver) download(ctx context.Context, c command) {
	content, err := d.client.Download(ctx, c.Room, number(c.Seq), *c.Attachment)
	d.answer(c, object{"content": string(content)}, err)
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
	return signer.Mint(backend.Claims{User: c.User, Lifetime: lifetime, Cap: c.Cap, Server: c.Server, Relay: c.Relay})
}

func code(err error) (code tigerchat.Code) {
	errors.As(err, &code)
	return code
}

// number returns zero for an absent member.
func number(text json.Number) uint64 {
	value, _ := text.Int64()
	return uint64(value)
}

func (d *driver) answerCancel(c command, err error) {
	if errors.Is(err, tigerchat.ErrNotCancelable) {
		d.answer(c, object{"cancelled": false}, nil)
	} else {
		d.answer(c, object{"cancelled": true}, err)
	}
}

func (d *driver) answer(c command, result any, err error) {
	if err != nil {
		line := object{"type": "error", "id": c.ID, "code": code(err), "name": code(err).Name(), "message": err.Error()}
		if refusal, ok := errors.AsType[*tigerchat.Error](err); ok {
			line["home"] = refusal.Home
		}
		d.emit(line)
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
