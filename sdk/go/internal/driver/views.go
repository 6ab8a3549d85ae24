package main

import (
	"context"
	"io"
	"iter"
	"log"
	"sync/atomic"

	"tigerchat"
)

// view has either a timeline or an inbox, and the value at its last notification.
type view struct {
	io.Closer
	timeline *tigerchat.Timeline
	inbox    *tigerchat.InboxView
	value    atomic.Value
}

func (d *driver) handleView(ctx context.Context, c command) {
	var err error
	var result any = object{}
	switch v := d.views[c.View]; c.Do {
	case "timeline", "inbox":
		d.views[c.View], err = d.open(ctx, c)
	case "view_get":
		result = v.value.Load()
	case "view_close":
		err = v.Close()
	case "view_load":
		go func() { d.answer(c, object{}, v.load(ctx, c.Side)) }()
		return
	case "view_send":
		var id string
		id, err = v.timeline.Send(ctx, c.Body, tigerchat.Mention(c.Mentions...))
		result = object{"message": id}
	case "view_cancel":
		d.answerCancel(c, v.timeline.Cancel(ctx, c.Message))
		return
	case "view_retry":
		_, err = v.timeline.Retry(ctx, c.Message)
	case "view_read":
		err = v.timeline.MarkRead(ctx)
	default:
		log.Fatalf("unknown command %q", c.Do)
	}
	d.answer(c, result, err)
}

func (d *driver) open(ctx context.Context, c command) (*view, error) {
	if c.Do == "inbox" {
		inbox, err := d.client.InboxView(&tigerchat.InboxOptions{PageSize: c.PageSize})
		if err != nil {
			return nil, err
		}
		return watch(&view{Closer: inbox, inbox: inbox}, inbox.Snapshot(), inbox.Snapshots(ctx), inboxValue), nil
	}
	options := tigerchat.TimelineOptions{Thread: number(c.Thread), PageSize: c.PageSize, Limit: c.Limit, Verify: d.verify}
	timeline, err := d.client.Timeline(c.Room, &options)
	if err != nil {
		return nil, err
	}
	return watch(&view{Closer: timeline, timeline: timeline}, timeline.Snapshot(), timeline.Snapshots(ctx), timelineValue), nil
}

func watch[Snapshot any](v *view, first Snapshot, snapshots iter.Seq[Snapshot], toValue func(Snapshot) object) *view {
	v.value.Store(toValue(first))
	go func() {
		for snapshot := range snapshots {
			v.value.Store(toValue(snapshot))
		}
	}()
	return v
}

func (v *view) load(ctx context.Context, side string) error {
	switch side {
	case "older":
		return v.timeline.LoadOlder(ctx)
	case "newer":
		return v.timeline.LoadNewer(ctx)
	}
	v.inbox.LoadMore()
	return nil
}

func inboxValue(s tigerchat.InboxSnapshot) object {
	return object{
		"status": s.Status, "code": code(s.Err), "rooms": s.Rooms, "unread": s.Unread, "mentions": s.Mentions, "has_more": s.HasMore,
	}
}

func timelineValue(s tigerchat.TimelineSnapshot) object {
	var messages []object
	for _, m := range s.Messages {
		messages = append(messages, object{
			"id": m.ID, "status": m.Status, "code": code(m.Err), "seq": m.Seq, "author": m.Author, "body": m.Body,
			"parent": m.Parent, "edited": m.Edited != nil, "erased": m.Erased, "replies": m.Replies,
			"reactions": m.Reactions, "blocked": m.Blocked, "origin": m.Origin,
		})
	}
	return object{"status": s.Status, "code": code(s.Err), "messages": messages, "has_older": s.HasOlder, "has_newer": s.HasNewer}
}
