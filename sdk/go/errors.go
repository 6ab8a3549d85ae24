package tigerchat

import (
	"errors"
	"fmt"
	"slices"
	"time"
)

//go:generate go run ./internal/gencodes ../../docs/reference/errors.md codes.go

// Errors that the SDK raises itself.
var (
	// ErrClosed means that the client, subscription or view was closed. If a failure closed it, the error wraps that too.
	ErrClosed = errors.New("tigerchat: closed")
	// ErrOutboxFull means that the outbox holds [Config.OutboxLimit] messages.
	ErrOutboxFull = errors.New("tigerchat: the outbox is full")
	// ErrChainBroken means that an entry does not match its room's hash chain.
	ErrChainBroken = errors.New("tigerchat: the hash chain is broken")
	// ErrUserChanged means that the token callback returned a token of another user or tenant. It is also the
	// outcome of another user's message in [Client.Recovered], which stays in the store.
	ErrUserChanged = errors.New("tigerchat: the new token belongs to another user")
	// ErrLoggedOut is for a [TokenFunc] to return when the user has logged out. It closes the client.
	ErrLoggedOut = errors.New("tigerchat: the user has logged out")
	// ErrCanceled is the outcome of a message that was taken out of the outbox.
	ErrCanceled = errors.New("tigerchat: the message was canceled")
	// ErrNotCancelable means that a message may have been stored, or is no longer in the outbox.
	ErrNotCancelable = errors.New("tigerchat: the message can no longer be canceled")
	// ErrNotFailed means that no failed entry has the given id.
	ErrNotFailed = errors.New("tigerchat: no failed message has this id")
	// ErrNoDeletion means that a user's deletion was never requested, or that its result has expired.
	ErrNoDeletion = errors.New("tigerchat: the server knows no deletion of this user")
	// ErrTransferFailed means that a file's store cannot be reached, or has refused the request.
	ErrTransferFailed = errors.New("tigerchat: the transfer failed")
	// ErrAttachmentMismatch means that a file is not the one that its message describes.
	ErrAttachmentMismatch = errors.New("tigerchat: the file does not have the size and digest that its message gives")
)

// Code is a number from the server's error registry. It is an error itself, to be matched with [errors.Is]:
//
//	if errors.Is(err, tigerchat.ErrNotMember) { ... }
type Code int

type registryEntry struct {
	name      string
	temporary bool
	message   string
}

// Name returns the registry's name, such as "not_member", or "" for a code that is newer than this SDK.
func (c Code) Name() string { return registry[c].name }

func (c Code) Error() string { return c.asError().Error() }

func (c Code) asError() *Error {
	entry := registry[c]
	return &Error{Code: c, Name: entry.name, Temporary: entry.temporary, Message: entry.message}
}

// because makes the error that the server would give, for a cause that the SDK found first.
func (c Code) because(format string, arguments ...any) *Error {
	err := c.asError()
	err.Message = fmt.Sprintf(format, arguments...)
	return err
}

// Error is a refusal with a registry code. Get it with [errors.As].
type Error struct {
	Code         Code   `json:"code"`
	Name         string `json:"name"`
	Temporary    bool   `json:"temporary"`
	Message      string `json:"message"`
	Action       string `json:"action"`
	RetryAfterMS int64  `json:"retry_after_ms"`
	// Seq is the position that some errors refer to, such as the room's head.
	Seq uint64 `json:"seq,string"`
	// Member is the parameter at fault in [ErrMalformed].
	Member string `json:"member"`
	// Committed is false if a message refused with [ErrKeyTooOld] was certainly not stored, and nil if that is unknown.
	Committed *bool `json:"committed"`
	// Replacement is nil unless a login was refused with [ErrClusterReplaced].
	*Replacement
	// Home is the region that can execute a command refused with [ErrNotHome].
	Home string `json:"home,omitzero"`
	// Limit is the value of the limit that an upload exceeds.
	Limit string `json:"limit,omitzero"`
}

// Replacement describes the cluster that has taken the place of the one that a client knew.
type Replacement struct {
	Cluster string `json:"cluster"`
	// Forks has each recovered shard with the last op that it has certainly kept. It is empty after a restore.
	Forks []Commit `json:"forks"`
}

func (e *Error) Error() string {
	return fmt.Sprintf("tigerchat: %d %s: %s", int(e.Code), e.Name, e.Message)
}

// Unwrap returns the code.
func (e *Error) Unwrap() error { return e.Code }

func (e *Error) retryAfter() time.Duration { return time.Duration(e.RetryAfterMS) * time.Millisecond }

// mayHaveCommitted reports whether the command may have taken effect in spite of this error.
func (e *Error) mayHaveCommitted() bool {
	switch e.Code {
	case ErrRateLimited, ErrSlowMode, ErrTooManyInFlight:
		return false
	}
	return e.Temporary
}

// allowsNewKey reports whether the command failed only because of its key's time, and can be sent under another key
// without being stored twice. uncertain is whether an earlier attempt may have taken effect.
func (e *Error) allowsNewKey(uncertain bool) bool {
	if e.Code == ErrKeyTooOld && e.Committed != nil {
		return !*e.Committed
	}
	return !uncertain && (e.Code == ErrKeyTooOld || e.Code == ErrKeyFromFuture)
}

func isAny(err error, codes ...Code) bool {
	code, ok := errors.AsType[Code](err)
	return ok && slices.Contains(codes, code)
}

// isOutOfReach reports whether the room is missing, or the user may not enter it.
func isOutOfReach(err error) bool {
	return isAny(err, ErrRoomUnknown, ErrRoomDeleted, ErrNotMember, ErrBanned)
}
