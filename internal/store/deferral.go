package store

import (
	"context"
	"errors"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// ShareSync runs an operation whose writes share one sync, if the store has a single log (see
// kv.Deferrer). A crash then looks like an interruption between two of the writes. A nested call
// joins the outer one.
//
// Until it returns, the operation must keep all that it reads or writes within the process. It
// must wait for its goroutines, and pass notifications to kv.WhenDurable.
//
// ShareSync waits for the entire log, and also after an error, because any result may depend on the
// writes of other operations. If the sync fails, it returns the zero T and that failure.
func ShareSync[T any](ctx context.Context, s *Records, operation func(context.Context) (T, error)) (T, error) {
	sync := s.groups.Syncer()
	if sync == nil || kv.DeferralOf(ctx) != nil {
		return operation(ctx)
	}
	deferral := new(kv.Deferral)
	result, err := operation(kv.WithDeferral(ctx, deferral))
	effects := deferral.End()
	if err := sync(context.WithoutCancel(ctx)); err != nil {
		var none T
		return none, pathError("sync", "the log", err)
	}
	for _, effect := range effects {
		effect()
	}
	return result, err
}

// ShareSync is like the function ShareSync, for an operation without a result.
func (s *Records) ShareSync(ctx context.Context, operation func(context.Context) error) error {
	_, err := ShareSync(ctx, s, func(ctx context.Context) (struct{}, error) { return struct{}{}, operation(ctx) })
	return err
}

// Read is like Refresh followed by View, but causes no sync within ShareSync. It lets entries into
// the cache before they are durable, and waits for them after it has called f. If a log is read
// this way, View is therefore only good for hints.
//
// If their sync has failed, Read calls f again with the durable state.
func Read[S Summary](ctx context.Context, j *Journal, f func(state S)) error {
	return j.inspect(ctx, func(current *Journal) { View(current, f) })
}

// inspect implements Read.
func (j *Journal) inspect(ctx context.Context, f func(*Journal)) error {
	gs := j.all.store.groups
	log, canDefer := gs.Store.(kv.Deferrer)
	err := j.reads.Do(ctx, gs, func(ctx context.Context) error {
		if canDefer {
			ctx = kv.WithDeferral(ctx, new(kv.Deferral))
		}
		return j.fetch(ctx, gs.Need)
	})
	if err != nil {
		return err
	}
	f(j)
	if !canDefer || kv.DeferralOf(ctx) != nil {
		return nil
	}
	_, err = quorum.Ask(ctx, gs, func(ctx context.Context, _ uint32) (struct{}, error) {
		return struct{}{}, log.SyncKey(ctx, j.key)
	}, nil)
	if !errors.Is(err, kv.ErrReadOnly) {
		return err
	}
	durable := j.all.uncached(j.key)
	if err := durable.Refresh(ctx); err != nil {
		return err
	}
	f(durable)
	return nil
}
