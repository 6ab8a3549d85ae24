package main

import (
	"context"
	"encoding/json"
	"io"
	"iter"
	"log"
	"sync/atomic"

	"tigerchat"
)

// view is a view of any kind, with the value at its last notification.
type view struct {
	io.Closer
	timeline *tigerchat.Timeline
	loadMore func()
	value    atomic.Value
}

func (d *driver) handleView(ctx context.Context, c command) {
	var err error
	var result any = object{}
	switch v := d.views[c.View]; c.Do {
	case "timeline", "inbox", "room", "members":
		d.views[c.View], err = d.open(ctx, c)
	case "view_get":
		result = v.value.Load()
	case "view_close":
		err = v.Close()
	case "view_load":
		go func() { d.answer(c, object{}, v.load(ctx, c.Side)) }()
		return
	case "view_jump":
		go func() { d.answer(c, object{}, v.timeline.JumpTo(ctx, anchor(c.At))) }()
		return
	case "view_background":
		v.timeline.SetBackground(c.Background)
	case "view_send":
		var id string
		id, err = v.timeline.Send(ctx, c.Body, c.publishOptions()...)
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
	switch c.Do {
	case "room":
		room, err := d.client.RoomView(c.Room)
		if err != nil {
			return nil, err
		}
		return watch(&view{Closer: room}, room.Snapshot(), room.Snapshots(ctx), roomValue), nil
	case "members":
		members, err := d.client.MembersView(c.Room, &tigerchat.MembersOptions{PageSize: c.PageSize})
		if err != nil {
			return nil, err
		}
		return watch(&view{Closer: members, loadMore: members.LoadMore}, members.Snapshot(), members.Snapshots(ctx), membersValue), nil
	case "inbox":
		inbox, err := d.client.InboxView(&tigerchat.InboxOptions{PageSize: c.PageSize})
		if err != nil {
			return nil, err
		}
		return watch(&view{Closer: inbox, loadMore: inbox.LoadMore}, inbox.Snapshot(), inbox.Snapshots(ctx), inboxValue), nil
	}

	options := tigerchat.TimelineOptions{
		Thread: number(c.Thread), PageSize: c.PageSize, Limit: c.Limit, Verify: d.verify, At: anchor(c.At),
		NoReplies: c.Replies != nil && !*c.Replies, Notices: c.Notices, Background: c.Background,
	}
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
	v.loadMore()
	return nil
}

func anchor(at string) tigerchat.Anchor {
	switch at {
	case "", "end":
		return tigerchat.AtEnd
	case "unread":
		return tigerchat.AtUnread
	}
	return tigerchat.AtMessage(number(json.Number(at)))
}

func roomValue(s tigerchat.RoomSnapshot) object {
	return object{"status": s.Status, "code": code(s.Err), "info": s.Info}
}

func membersValue(s tigerchat.MembersSnapshot) object {
	return object{"status": s.Status, "code": code(s.Err), "members": s.Members, "count": s.Count, "has_more": s.HasMore}
}

func inboxValue(s tigerchat.InboxSnapshot) object {
	return object{
		"status": s.Status, "code": code(s.Err), "rooms": s.Rooms, "unread": s.Unread, "mentions": s.Mentions, "has_more": s.HasMore,
		"cached": s.Cached,
	}
}

var noticeNames = map[tigerchat.Kind]string{tigerchat.KindMember: "member", tigerchat.KindRoom: "room"}

func timelineValue(s tigerchat.TimelineSnapshot) object {
	var messages []object
	for _, m := range s.Messages {
		var changes []object
		for _, change := range m.Changes {
			changes = append(changes, object{"method": change.Method, "status": change.Status, "code": code(change.Err)})
		}
		messages = append(messages, object{
			"id": m.ID, "status": m.Status, "code": code(m.Err), "seq": m.Seq, "author": m.Author, "body": m.Body,
			"parent": m.Parent, "edited": m.Edited != nil, "erased": m.Erased, "replies": m.Replies,
			"reactions": m.Reactions, "blocked": m.Blocked, "origin": m.Origin, "mentioned": m.Mentioned,
			"unread_replies": m.UnreadReplies, "notice": noticeNames[m.Notice], "changes": changes,
		})
	}
	return object{
		"status": s.Status, "code": code(s.Err), "messages": messages, "has_older": s.HasOlder, "has_newer": s.HasNewer,
		"cached": s.Cached, "first_unread": s.FirstUnread,
	}
}
