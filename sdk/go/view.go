package tigerchat

import (
	"context"
	"iter"
	"slices"
	"sync"
	"time"
)

// ViewStatus is the phase of a view, such as a [Timeline].
type ViewStatus string

const (
	// ViewLoading means that nothing is loaded yet, or that the view starts again, as after a recovery.
	ViewLoading ViewStatus = "loading"
	// ViewReady means that it is loaded. It stays so while the client is offline, and catches up afterwards.
	ViewReady ViewStatus = "ready"
	// ViewFailed means that the server's data is dropped. If the room or thread is missing, or the user may not enter
	// it, the view tries again at least every 10 s. Any other failure is final, such as [ErrClosed].
	ViewFailed ViewStatus = "failed"
)

// view is the life cycle that all views share.
type view struct {
	// ctx ends with the view, and its cause says why.
	ctx    context.Context
	cancel context.CancelCauseFunc
	done   chan struct{}
	wake   chan struct{}
	// Only the view's goroutine uses pauses.
	pauses backoff

	// mu guards the rest, and the owner's state. No other lock is taken while it is held.
	mu      sync.Mutex
	status  ViewStatus
	err     error
	isFinal bool
	// isCached means that the state is a recent copy.
	isCached bool
	changed  notifier
}

// viewOwner is a kind of view.
type viewOwner interface {
	// register adds it to the client's tables, or removes it. The client's lock is held.
	register(isOpen bool)
	// follow loads the state and keeps it current. It is called again if it returns nil or an error that may pass.
	follow(ctx context.Context) error
	// clear drops what came from the server. The view's lock is held.
	clear()
}

func (v *view) start(client *Client, owner viewOwner) error {
	client.mu.Lock()
	defer client.mu.Unlock()
	// The client's last goroutine needs this lock to end, so Close cannot miss the new one.
	if err := context.Cause(client.ctx); err != nil {
		return err
	}
	v.ctx, v.cancel = context.WithCancelCause(client.ctx)
	v.status, v.done, v.wake = ViewLoading, make(chan struct{}), make(chan struct{}, 1)
	owner.register(true)
	client.workers.Go(func() {
		defer close(v.done)
		v.cancel(v.run(owner))
		client.mu.Lock()
		defer client.mu.Unlock()
		owner.register(false)
		v.change(func() {
			owner.clear()
			v.setStatus(ViewFailed, context.Cause(v.ctx))
			v.isFinal = true
		})
	})
	return nil
}

func (v *view) run(owner viewOwner) error {
	for {
		switch err := owner.follow(v.ctx); {
		case err == errInterrupted:
			continue
		case err == nil:
		case isAny(err, ErrEpochMismatch, ErrPositionAhead, ErrPositionGone, ErrClusterReplaced):
			v.change(func() { owner.clear(); v.setStatus(ViewLoading, nil) })
		case isOutOfReach(err), isAny(err, ErrParentUnknown):
			v.change(func() { owner.clear(); v.setStatus(ViewFailed, err) })
		default:
			return err
		}
		select {
		case <-time.After(v.pauses.next()):
		case <-v.wake:
		case <-v.ctx.Done():
			return context.Cause(v.ctx)
		}
	}
}

// nudge is the update that wakes a view's goroutine for a request of the application.
type nudge struct{}

func (nudge) isUpdate() {}

// nudge needs the client's lock. s may be nil.
func (s *Subscription) nudge() {
	isNudge := func(item queued) bool { return item.update == nudge{} }
	if s != nil && s.isOpen && s.err == nil && !slices.ContainsFunc(s.queue, isNudge) {
		s.enqueue(nudge{})
	}
}

// setStatus needs the view's lock.
func (v *view) setStatus(status ViewStatus, err error) {
	v.status = status
	v.err = err
	v.isCached = false
}

// showCached notes that a new view starts with a recent copy.
func (v *view) showCached() {
	v.status = ViewReady
	v.isCached = true
}

// await waits until isDone, which runs with the view's lock held, or until the view has failed.
func (v *view) await(ctx context.Context, isDone func() bool) (err error) {
	for isOver := range snapshots(ctx, v, func() bool { err = v.err; return err != nil || isDone() }) {
		if isOver {
			return err
		}
	}
	return context.Cause(ctx)
}

// retryNow ends the pause after a failure, whose cause may have passed.
func (v *view) retryNow() { wakeUp(v.wake) }

func (v *view) change(apply func()) {
	v.mu.Lock()
	defer v.mu.Unlock()
	apply()
	v.changed.notify()
}

func (v *view) locked(read func()) {
	v.mu.Lock()
	defer v.mu.Unlock()
	read()
}

func (v *view) close() error {
	v.cancel(ErrClosed)
	<-v.done
	return nil
}

// snapshots calls take with the view's lock held.
func snapshots[Snapshot any](ctx context.Context, v *view, take func() Snapshot) iter.Seq[Snapshot] {
	return func(yield func(Snapshot) bool) {
		for {
			v.mu.Lock()
			snapshot, isFinal, changed := take(), v.isFinal, v.changed.wait()
			v.mu.Unlock()
			if !yield(snapshot) || isFinal {
				return
			}
			select {
			case <-changed:
			case <-ctx.Done():
				return
			}
		}
	}
}
