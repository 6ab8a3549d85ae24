package tigerchat

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
)

// reactionsListed is how many of a message's reactions history lists. With a full list, other counts are unknown.
const reactionsListed = 32

// exactReactionsMax is how many reactions a message may have before its live counts can include blocked users. Exact
// counts cost a read for each change.
const exactReactionsMax = 100

// unreadRepliesMax is the highest count that the server reports.
const unreadRepliesMax = 100

// MessageStatus says whether a timeline's message is committed.
type MessageStatus string

// A pending message becomes sent or failed.
const (
	MessagePending MessageStatus = "pending"
	MessageSent    MessageStatus = "sent"
	MessageFailed  MessageStatus = "failed"
)

// TimelineMessage is a message in its current state. Snapshots share it, so do not change it. A timeline replaces a
// message that changes, so an equal pointer means that nothing has.
type TimelineMessage struct {
	// ID is unique in its timeline. It stays when a pending message is committed.
	ID     string
	Status MessageStatus
	// Err is why it has failed, or why it is still pending.
	Err error
	// Author is empty for a pending message until the client knows its user.
	Author string
	// Blocked means that the user has blocked the author.
	Blocked bool
	// Body is the latest body, and nil if the message is Erased. Any user can publish any JSON.
	Body   json.RawMessage
	Erased bool
	Edited *Edited
	// Reactions has the most frequent first.
	Reactions []Reaction
	Replies   uint64
	Parent    uint64
	// Seq, ThreadSeq and Time are zero until the message is committed.
	Seq, ThreadSeq uint64
	Time           UnixNano
	// Origin is set in a global room, once the message's entry has arrived.
	Origin *Origin
	// Mentioned means that the message mentions the user. It and UnreadReplies need [FeatureAttention].
	Mentioned     bool
	UnreadReplies int
	// Changes are the user's unconfirmed changes of the message. The other fields include those that are pending.
	Changes []PendingChange
	// Notice is zero for a message. With [TimelineOptions.Notices] it can be [KindMember] or [KindRoom], and Body is
	// then that entry's.
	Notice Kind
}

// Text returns the body if that is a string, or else its member "text" if that is one, or else "".
func (m *TimelineMessage) Text() string {
	var body any
	if json.Unmarshal(m.Body, &body) != nil {
		return ""
	}
	if members, ok := body.(object); ok {
		body = members["text"]
	}
	text, _ := body.(string)
	return text
}

func (m *TimelineMessage) erase() {
	m.Erased = true
	m.Body = nil
	m.Edited = nil
	m.Reactions = nil
	m.Mentioned = false
}

type side int

const (
	older side = iota
	newer
)

type row struct {
	message *TimelineMessage
	asOf    uint64
	// The user has at most ownMax reactions to the message, including any that a full list hides.
	ownMax int
	key    string
	// lastReply is the Seq of the newest reply, and threadRead the user's marker in the thread if that is known.
	lastReply, threadRead uint64
}

// compare is the merged order.
func (r row) compare(other row) int {
	a, b := r.message, other.message
	if a.Origin != nil && b.Origin != nil {
		return cmp.Compare(a.Origin.ID, b.Origin.ID)
	}
	return cmp.Compare(a.Seq, b.Seq)
}

// unconfirmed is one of the user's messages whose entry has not arrived.
type unconfirmed struct {
	outboxChange
	shown *TimelineMessage
}

// stale is what must be read again after an entry: a message, or the message that an erased entry belonged to.
type stale struct{ message, parentOf uint64 }

// timelineState is a window of a room's or thread's current messages, followed by the user's unconfirmed ones. It does
// no IO.
//
// Invariant: a row includes the effect of every entry up to its asOf or the last applied entry, whichever is later. So a
// page must be at least as new as the last applied entry. The rows are a range of the merged order, which in a global
// room is not that of their Seq. Other users' reactions may be missing until their totals arrive.
type timelineState struct {
	thread  uint64
	limit   int
	user    string
	blocked map[string]bool
	hidden  hiddenMentions
	// role is empty while it is unknown. Only a member has unread replies.
	role Role

	omitsReplies, hasNotices bool
	features                 []string

	// cluster is the id under which the rows were read.
	cluster string

	epoch uint64
	rows  []row
	more  [2]bool
	// No message up to head remains to be appended.
	head uint64
	// unconfirmed is in the order of the outbox's ids.
	unconfirmed []*unconfirmed
	// overlays has the unconfirmed changes by the Seq of their message.
	overlays map[uint64]*overlay
	// Every row includes the user's changes up to the entry applied.
	applied     uint64
	firstUnread uint64
}

func pendingID(message Message) string { return fmt.Sprint("outbox:", message.ID) }

// edit replaces a shared message with a copy, and returns that.
func edit(message **TimelineMessage) *TimelineMessage {
	*message = new(**message)
	return *message
}

func (s *timelineState) messages() []*TimelineMessage {
	messages := make([]*TimelineMessage, 0, len(s.rows)+len(s.unconfirmed))
	for _, row := range s.rows {
		messages = append(messages, s.withChanges(row.message))
	}
	for _, item := range s.unconfirmed {
		messages = append(messages, item.shown)
	}
	return messages
}

// end returns the committed message at one end of the window, or an empty one.
func (s *timelineState) end(side side) *TimelineMessage {
	switch {
	case len(s.rows) == 0:
		return &TimelineMessage{}
	case side == older:
		return s.rows[0].message
	}
	return s.rows[len(s.rows)-1].message
}

func (s *timelineState) isGlobal() bool { return len(s.rows) > 0 && s.rows[0].message.Origin != nil }

// needsReload reports whether retention has emptied the window but not the room, so that a new message has no known place.
func (s *timelineState) needsReload() bool { return len(s.rows) == 0 && s.more[older] }

// readSeq returns the marker for a user who has seen the window.
func (s *timelineState) readSeq() (seq uint64) {
	if s.omitsReplies && !s.more[newer] {
		// Otherwise the newest replies would keep the room unread.
		seq = s.head
	}
	for _, row := range s.rows {
		seq = max(seq, row.message.Seq)
	}
	return seq
}

// seqAfter returns the lowest Seq of a matching message that is above this one, or zero.
func (s *timelineState) seqAfter(after uint64, matches func(*TimelineMessage) bool) (lowest uint64) {
	for _, row := range s.rows {
		if seq := row.message.Seq; seq > after && (lowest == 0 || seq < lowest) && matches(row.message) {
			lowest = seq
		}
	}
	return lowest
}

// reaches reports whether a message of the window has arrived no later than this entry.
func (s *timelineState) reaches(seq uint64) bool {
	return slices.ContainsFunc(s.rows, func(r row) bool { return r.message.Seq <= seq })
}

func (s *timelineState) search(seq uint64) (at int, found bool) {
	if seq != 0 && s.isGlobal() {
		at = slices.IndexFunc(s.rows, func(r row) bool { return r.message.Seq == seq })
		return at, at >= 0
	}
	return slices.BinarySearchFunc(s.rows, seq, func(r row, seq uint64) int { return cmp.Compare(r.message.Seq, seq) })
}

func (s *timelineState) includes(parent uint64) bool {
	return parent == s.thread || s.thread == 0 && !s.omitsReplies
}

func (s *timelineState) has(feature string) bool { return slices.Contains(s.features, feature) }

func (e *Event) isNotice() bool {
	return (e.Kind == KindMember || e.Kind == KindRoom) && (e.Origin == nil || !e.Origin.Superseded)
}

func (s *timelineState) setUser(user string) {
	if user != s.user {
		s.user = user
		for _, item := range s.unconfirmed {
			edit(&item.shown).Author = user
		}
	}
}

func (s *timelineState) setBlocked(users map[string]bool) {
	s.blocked = users
	for at, row := range s.rows {
		if isBlocked := users[row.message.Author]; isBlocked != row.message.Blocked {
			edit(&s.rows[at].message).Blocked = isBlocked
		}
	}
}

func (s *timelineState) clear() {
	s.epoch, s.rows, s.more, s.head = 0, nil, [2]bool{}, 0
	s.firstUnread = 0
	s.hidden = hiddenMentions{}
	s.applied = 0
	s.dropChanges(func(Receipt) bool { return true })
	s.unconfirmed = slices.DeleteFunc(s.unconfirmed, func(item *unconfirmed) bool { return item.status == MessageSent })
}

// enterCluster drops a marker that waits for the messages of another history.
func (s *timelineState) enterCluster(cluster string) {
	if cmp.Or(s.cluster, cluster) != cluster {
		s.hidden = hiddenMentions{}
	}
	s.cluster = cluster
}

// reset starts again from any page. The messages that stay keep their ids.
func (s *timelineState) reset(page HistoryPage) {
	var old []row
	if page.Epoch == s.epoch {
		old = s.rows
	}

	s.epoch = page.Epoch
	s.rows = nil
	s.head = 0
	s.applied = 0
	s.more[older] = page.Older
	s.extend(newer, page)
	s.advance(page.Head)
	s.settleChanges(page.Head)

	for _, row := range old {
		if at, found := s.search(row.message.Seq); found {
			s.rows[at].message.ID = row.message.ID
		}
	}
}

// extend adds a page that adjoins the window. Beyond the limit, messages leave at the other end.
func (s *timelineState) extend(side side, page HistoryPage) {
	if side == newer {
		s.hidden.suspect(page.Head)
	}

	rows := make([]row, len(page.Messages))
	for at := range rows {
		rows[at] = s.confirm(&page.Messages[at], page.Head)
	}
	if side == older {
		s.rows, s.more[older] = append(rows, s.rows...), page.Older
	} else if s.rows, s.more[newer] = append(s.rows, rows...), page.Newer; !page.Newer {
		s.advance(page.Head)
	}
	s.expire(page.First)
	s.trim(newer - side)
}

// refresh replaces the messages that were read again.
func (s *timelineState) refresh(page HistoryPage) {
	for _, event := range page.Messages {
		if at, found := s.search(event.Seq); found {
			s.rows[at].message = s.toRow(s.rows[at].message.ID, &event, page.Head).message
			s.rows[at].asOf = page.Head
			s.rows[at].lastReply = event.LastReply
		}
	}
}

// expire drops what retention has removed.
func (s *timelineState) expire(first uint64) {
	if s.reaches(first) {
		s.startAt(first)
	}
}

// startAt is like expire, when retention is known to have reached the window.
func (s *timelineState) startAt(first uint64) {
	// Retention follows the order of arrival, so late messages before the window may be left.
	s.more[older] = s.more[older] && s.isGlobal()
	s.rows = slices.DeleteFunc(s.rows, func(r row) bool { return r.message.Seq < first })
}

// insert adds a row, unless the window has it or it belongs to a page that is not loaded.
func (s *timelineState) insert(added row) {
	at, found := slices.BinarySearchFunc(s.rows, added, row.compare)
	if found || at == 0 && s.more[older] || at == len(s.rows) && s.more[newer] {
		return
	}
	if s.rows = slices.Insert(s.rows, at, added); s.more[newer] {
		s.trim(newer)
	} else {
		s.trim(older)
	}
}

func (s *timelineState) trim(side side) {
	excess := len(s.rows) - s.limit
	if excess <= 0 {
		return
	}
	if s.more[side] = true; side == older {
		clear(s.rows[:excess])
		s.rows = s.rows[excess:]
	} else {
		s.rows = slices.Delete(s.rows, s.limit, len(s.rows))
	}
}

// apply takes the room's next entry.
func (s *timelineState) apply(event *Event) stale {
	if event.Mentioned && event.Parent != 0 {
		s.hidden.suspect(event.Seq)
	}

	isListed := event.Kind == KindMessage && s.includes(event.Parent) || s.hasNotices && event.isNotice()
	// A page that reaches the head lacks the late messages that belong before it.
	if isListed && (event.Seq > s.head || event.Origin != nil) {
		s.insert(s.confirm(event, event.Seq))
	}
	s.advance(event.Seq)
	s.settleChanges(event.Seq)
	// The inbox's push may come only after the next reply.
	if event.Kind == KindMember {
		var change struct{ User string }
		if json.Unmarshal(event.Body, &change) != nil || change.User == s.user {
			s.role = ""
		}
	}

	erased := event.erasedSeq()
	at, found := s.search(cmp.Or(erased, event.Parent))
	if !found {
		if erased != 0 && s.reaches(erased) {
			return stale{parentOf: erased}
		}
		return stale{}
	}
	if event.Kind == KindReaction && event.Author == s.user {
		s.rows[at].ownMax++
	}

	switch row := &s.rows[at]; {
	case erased != 0:
		message := edit(&row.message)
		message.erase()
		if _, hasParent := s.search(message.Parent); hasParent && s.has(FeatureContent) {
			return stale{message: message.Parent}
		}
	case event.Seq <= row.asOf:
	case event.Kind == KindMessage:
		return s.countReply(row, event)
	case event.Kind == KindReaction && s.blocked[event.Author] && s.has(FeatureAccounts):
	case row.message.Erased, event.Origin != nil && event.Origin.Superseded:
	case event.Erased, event.Kind == KindReaction && len(row.message.Reactions) >= reactionsListed:
		return stale{message: row.message.Seq}
	case event.Kind == KindEdit:
		message := edit(&row.message)
		message.Body, message.Edited = event.Body, &Edited{event.Seq, event.Time}
		message.Mentioned = event.Mentioned
	case event.Kind == KindReaction:
		message := edit(&row.message)
		message.Reactions = withReaction(message.Reactions, event, s.user)
	}
	return stale{}
}

func (s *timelineState) mayBeUnreadReply(event *Event) bool {
	isReply := event.Kind == KindMessage && event.Parent != 0
	return isReply && event.Author != s.user && s.has(FeatureAttention)
}

func (s *timelineState) countReply(parent *row, reply *Event) stale {
	parent.lastReply = reply.Seq
	message := edit(&parent.message)
	if s.has(FeatureContent) {
		message.Replies++
	} else {
		message.Replies = reply.ThreadSeq
	}

	if s.mayBeUnreadReply(reply) && s.role != RoleNone && reply.Seq > parent.threadRead {
		// A thread that began before shard release 3 never has unread replies, and only a page shows that.
		if message.UnreadReplies == 0 && message.Replies > 1 {
			return stale{message: message.Seq}
		}
		message.UnreadReplies = min(message.UnreadReplies+1, unreadRepliesMax)
	}
	return stale{}
}

// applyThreadRead returns false if the thread's parent must be read again. The marker's own count is of no use, because
// it is not ordered with the replies.
func (s *timelineState) applyThreadRead(read ThreadRead) bool {
	at, found := s.search(read.Thread)
	if !found {
		return true
	}

	parent := &s.rows[at]
	parent.threadRead = max(parent.threadRead, read.Seq)
	if parent.threadRead < parent.lastReply {
		return false
	}
	edit(&parent.message).UnreadReplies = 0
	return true
}

// applyTotals replaces a message's counts. It returns false if the message must be read again.
func (s *timelineState) applyTotals(totals MessageTotals) bool {
	at, found := s.search(totals.Seq)
	if !found || s.rows[at].message.Erased || totals.AsOf <= s.rows[at].asOf {
		return true
	}

	old := s.rows[at].message.Reactions
	mayHideOwn := len(old) >= reactionsListed && countOwn(old) < s.rows[at].ownMax
	// Pages leave out the reactions of blocked users, but totals are the same for all subscribers.
	mayCountBlocked := len(s.blocked) > 0 && s.has(FeatureAccounts)

	var sum int
	var reactions []Reaction
	for _, total := range totals.Reactions {
		known := indexOfEmoji(old, total.Emoji)
		if known < 0 && (mayHideOwn || mayCountBlocked) {
			return false
		}
		reactions = append(reactions, Reaction{Emoji: total.Emoji, Count: total.Count, Own: known >= 0 && old[known].Own})
		sum += total.Count
	}
	if mayCountBlocked && sum <= exactReactionsMax {
		return false
	}

	edit(&s.rows[at].message).Reactions = ranked(reactions)
	return true
}

func countOwn(reactions []Reaction) (count int) {
	for _, reaction := range reactions {
		if reaction.Own {
			count++
		}
	}
	return count
}

func indexOfEmoji(reactions []Reaction, emoji string) int {
	return slices.IndexFunc(reactions, func(r Reaction) bool { return EmojiKey(r.Emoji) == EmojiKey(emoji) })
}

func withReaction(reactions []Reaction, event *Event, user string) []Reaction {
	var body struct {
		Emoji  string
		Remove bool
	}
	if json.Unmarshal(event.Body, &body) != nil {
		return reactions
	}
	return countReaction(reactions, body.Emoji, body.Remove, event.Author == user)
}

func countReaction(reactions []Reaction, emoji string, isRemoval, isOwn bool) []Reaction {
	// The new item is found only if the emoji is not listed. Otherwise its count stays zero.
	reactions = slices.Concat(reactions, []Reaction{{Emoji: emoji}})
	reaction := &reactions[indexOfEmoji(reactions, emoji)]
	if isRemoval {
		reaction.Count--
	} else {
		reaction.Count++
	}
	if isOwn {
		reaction.Own = !isRemoval
	}
	return ranked(slices.DeleteFunc(reactions, func(r Reaction) bool { return r.Count <= 0 }))
}

func ranked(reactions []Reaction) []Reaction {
	return slices.SortedFunc(slices.Values(reactions), func(a, b Reaction) int {
		return cmp.Or(cmp.Compare(b.Count, a.Count), cmp.Compare(EmojiKey(a.Emoji), EmojiKey(b.Emoji)))
	})
}

// advance drops an acknowledged message only when its entry has arrived, so that it never disappears in between.
func (s *timelineState) advance(seq uint64) {
	s.head = max(s.head, seq)
	s.unconfirmed = slices.DeleteFunc(s.unconfirmed, func(item *unconfirmed) bool {
		return item.status == MessageSent && s.epoch != 0 && (item.receipt.Epoch != s.epoch || item.receipt.Seq <= s.head)
	})
}

// confirm returns an entry's row, which takes the place of the unconfirmed message with the same key.
func (s *timelineState) confirm(event *Event, asOf uint64) row {
	id := fmt.Sprint(event.Epoch, ":", event.Seq)
	if event.Author == s.user {
		if at := slices.IndexFunc(s.unconfirmed, func(item *unconfirmed) bool { return item.message.Key == event.Key }); at >= 0 {
			id = s.unconfirmed[at].shown.ID
			s.unconfirmed = slices.Delete(s.unconfirmed, at, at+1)
		}
	}
	return s.toRow(id, event, asOf)
}

func (s *timelineState) toRow(id string, event *Event, asOf uint64) row {
	ownMax := countOwn(event.Reactions)
	if len(event.Reactions) >= reactionsListed {
		// No list can show that many.
		ownMax = reactionsListed + 1
	}

	var notice Kind
	if event.isNotice() {
		notice = event.Kind
	}

	return row{asOf: asOf, ownMax: ownMax, key: event.Key, lastReply: event.LastReply, message: &TimelineMessage{
		ID: id, Status: MessageSent, Author: event.Author, Blocked: s.blocked[event.Author],
		Body: event.Body, Erased: event.Erased, Edited: event.Edited, Reactions: ranked(event.Reactions),
		Replies: event.Replies, Parent: event.Parent, Seq: event.Seq, ThreadSeq: event.ThreadSeq, Time: event.Time,
		Origin: event.Origin, Mentioned: event.Mentioned, UnreadReplies: event.UnreadReplies, Notice: notice,
	}}
}

// lastPage returns the newest committed messages, or nil if the window does not have them.
func (s *timelineState) lastPage(size int) *HistoryPage {
	if s.epoch == 0 || s.more[newer] {
		return nil
	}

	rows := s.rows[max(len(s.rows)-size, 0):]
	page := &HistoryPage{Epoch: s.epoch, Older: s.more[older] || len(rows) < len(s.rows), Messages: make([]Event, len(rows))}
	for at, row := range rows {
		m := row.message
		page.Messages[at] = Event{
			Epoch: s.epoch, Key: row.key, Kind: cmp.Or(m.Notice, KindMessage), Author: m.Author, Body: m.Body,
			Erased: m.Erased, Edited: m.Edited, Reactions: m.Reactions, Replies: m.Replies, Parent: m.Parent, Seq: m.Seq,
			ThreadSeq: m.ThreadSeq, Time: m.Time, Origin: m.Origin, Mentioned: m.Mentioned, UnreadReplies: m.UnreadReplies,
		}
	}
	return page
}

// onOutbox takes an entry's new state. It must see each message before the first page or entry that has it.
func (s *timelineState) onOutbox(change outboxChange) {
	message := change.message
	if message.Method != "" {
		s.onChange(change)
		return
	}

	byID := func(item *unconfirmed, id uint64) int { return cmp.Compare(item.message.ID, id) }
	at, found := slices.BinarySearchFunc(s.unconfirmed, message.ID, byID)
	if change.isNew && s.includes(message.Parent) {
		shown := &TimelineMessage{ID: pendingID(message), Author: s.user, Body: json.RawMessage(message.Body), Parent: message.Parent}
		s.unconfirmed = slices.Insert(s.unconfirmed, at, &unconfirmed{change, shown})
	} else if !found {
		return
	}

	s.unconfirmed[at].outboxChange = change
	shown := edit(&s.unconfirmed[at].shown)
	shown.Status, shown.Err, shown.Seq, shown.Time = change.status, change.err, change.receipt.Seq, change.receipt.Time
	switch {
	case change.isWithdrawn():
		s.unconfirmed = slices.Delete(s.unconfirmed, at, at+1)
	case change.status == MessageSent:
		s.advance(s.head)
	}
}

// outgoing returns the state of an unconfirmed message or change, or the zero value.
func (s *timelineState) outgoing(id string) outboxChange {
	for _, item := range s.unconfirmed {
		if item.shown.ID == id {
			return item.outboxChange
		}
	}
	for _, overlay := range s.overlays {
		for _, change := range overlay.changes {
			if pendingID(change.message) == id {
				return change
			}
		}
	}
	return outboxChange{}
}
