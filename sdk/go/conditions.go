package tigerchat

import (
	"encoding/json"
	"maps"
	"slices"
	"strconv"
)

// The features that a server may list. A newer one may list others.
const (
	// FeatureConditions means that writes take [Conditions], and that deletions and revocations take a key.
	FeatureConditions = "conditions"
	// FeatureEraseEntries means that [API.Erase] also takes an edit, a reaction, or a change of a member or of settings.
	FeatureEraseEntries = "erase_entries"
	// FeatureDirectUsers means that the inbox has [InboxRoom.Users].
	FeatureDirectUsers = "direct_users"
	// FeatureChanges means that the server has [API.Changes].
	FeatureChanges = "changes"
	// FeaturePeople means that the server has profiles, mentions, read receipts, blocks, reports, hidden and silenced
	// rooms, and the export and deletion of users. Without it, these fail with [ErrUnsupported].
	FeaturePeople = "people"
	// FeatureAttention means thread markers, levels of notification, mentions of a room, and background subscriptions.
	FeatureAttention = "attention"
	// FeatureAccounts means marks of deleted users, the options of [DeleteOptions] beyond Erase, and [NewRoom.SkipBlocked].
	FeatureAccounts = "accounts"
	// FeatureGlobal means that the server has global rooms. Without it, their options fail with [ErrUnsupported].
	FeatureGlobal = "global"
	// FeatureEncryption means end-to-end encrypted rooms, and devices.
	FeatureEncryption = "encryption"
	// FeatureContent means that the server forwards and removes files, lists reactions, and does not count erased replies.
	FeatureContent = "content"
	// FeatureAttachments means that the server has a store for files.
	FeatureAttachments = "attachments"
)

// Features returns what the server of the current or last connection can do. It is empty before the first connection,
// and for an older server.
func (c *Client) Features() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.features)
}

// Conditions are what a write requires of its room. A nil field requires nothing.
type Conditions struct {
	// Epoch is the epoch that the room must have, or the write fails with [ErrEpochMismatch]. By default, a [Client]
	// uses the one that it knows.
	Epoch *uint64 `json:"epoch,string,omitzero"`
	// ExpectSeq is the head that the room must have, or the write fails with [ErrExpectationFailed].
	ExpectSeq *uint64 `json:"expect_seq,string,omitzero"`
}

// If returns an API whose writes have these conditions:
//
//	client.If(tigerchat.Conditions{Epoch: &room.Epoch}).DeleteRoom(ctx, room.Name)
//
// A call fails with [ErrUnsupported] if the server lacks [FeatureConditions], or if its method does not take them.
// Reads, revocations and the creation of rooms take none. Read markers, reports and [API.SetInbox] take only the epoch.
func (a API) If(conditions Conditions) API {
	a.conditions = conditions
	return a
}

func (c Conditions) addTo(method string, members params) (params, error) {
	if c == (Conditions{}) {
		return members, nil
	}
	if !conditionalMethods[method] || !expectSeqMethods[method] && c.ExpectSeq != nil {
		return nil, ErrUnsupported.because("%s does not take these conditions: call it without If", method)
	}
	return merge(members, c)
}

func conditionsUnsupported(method string) *Error {
	return ErrUnsupported.because(
		"the server lacks the feature %q, and would ignore the epoch or expect_seq of %s: upgrade it, or omit them",
		FeatureConditions, method)
}

func featureUnsupported(feature, method string) *Error {
	return ErrUnsupported.because("the server lacks the feature %q, which this %s needs: upgrade it", feature, method)
}

// call is a command across its attempts.
//
// Invariant: an edge without [FeatureConditions] gets no condition that it would ignore, and no repeat of a deletion.
type call struct {
	method  string
	members params
	// knownEpoch is the room's epoch at the time of the call, or zero.
	knownEpoch uint64
	// hasFeature is whether the edge of the last attempt is known to list FeatureConditions.
	hasFeature bool
	// doubt is the failure of an attempt that may have deleted the room.
	doubt *Error
}

// prepare returns the members for an attempt on an edge with these features.
func (c *call) prepare(features []string) (params, error) {
	hasFeature := slices.Contains(features, FeatureConditions)
	c.hasFeature = hasFeature
	switch needed := c.members.feature(c.method); {
	case needed != "" && !slices.Contains(features, needed):
		return nil, featureUnsupported(needed, c.method)
	case !hasFeature && c.doubt != nil:
		return nil, c.doubt
	case !hasFeature && c.members.hasConditions(c.method):
		return nil, conditionsUnsupported(c.method)
	case !hasFeature, c.knownEpoch == 0, !conditionalMethods[c.method], c.members.has("epoch"):
		return c.members, nil
	}
	members := maps.Clone(c.members)
	members["epoch"] = json.RawMessage(`"` + strconv.FormatUint(c.knownEpoch, 10) + `"`)
	return members, nil
}

func (p params) has(name string) bool { return p[name] != nil && string(p[name]) != "null" }

// hasConditions reports whether the command needs the feature. Every edge checks the expect_seq of a publish.
func (p params) hasConditions(method string) bool {
	return conditionalMethods[method] && (p.has("epoch") || method != "publish" && p.has("expect_seq"))
}

// feature returns the one that the command needs apart from its conditions, or "".
func (p params) feature(method string) string {
	switch {
	case p.has("mention_room"), p.has("notify"), p.has("around_unread"), string(p["replies"]) == "false",
		method == "read" && p.has("thread"):
		return FeatureAttention
	case string(p["skip_blocked"]) == "true", string(p["keep_settings"]) == "true", string(p["appoint_owners"]) == "true":
		return FeatureAccounts
	case p.needsPeople(method):
		return FeaturePeople
	case p.has("regions"), p.has("detach"), p.has("home"), string(p["global"]) == "true":
		return FeatureGlobal
	case p.has("basis"), string(p["encrypted"]) == "true":
		return FeatureEncryption
	case p.has("attachments"):
		return FeatureAttachments
	}
	return ""
}

func (p params) needsPeople(method string) bool {
	if featureOf(method) == FeaturePeople {
		return true
	}
	if method == "publish" || method == "edit" {
		return p.has("mentions")
	}
	return method == "rooms" && string(p["hidden"]) == "true"
}

// target is the room that a command is for. It is zero for other commands.
type target struct {
	room string
	// epoch is zero unless the command names one.
	epoch uint64
	// needsFeature is whether the command has a member that only an edge with a certain feature honors.
	needsFeature bool
}

func (p params) target(method string) target {
	t := target{needsFeature: p.hasConditions(method) || p.feature(method) != "" || lateKeyMethods[method]}
	// The edge refuses members that do not decode.
	json.Unmarshal(p["room"], &t.room)
	t.epoch = p.number("epoch")
	return t
}

// number returns zero for a member that is absent or does not decode.
func (p params) number(name string) uint64 {
	var text json.Number
	json.Unmarshal(p[name], &text)
	number, _ := strconv.ParseUint(string(text), 10, 64)
	return number
}
