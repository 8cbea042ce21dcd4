package store

import (
	"bytes"
	"context"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// If the storage loses records without knowing which, as when it rebuilds its index over a damaged
// data file, any list may lack entries although it looks intact. Such a loss is pending until a
// repair has compared all lists with the records.

// repairedLossKey names the record with the time of the last loss that was repaired.
const repairedLossKey = "elliptics-registry:repaired-loss"

// ErrLossPending means that any list may lack entries. It satisfies kv.IsDamage.
var ErrLossPending error = damageError(`the storage has lost unknown records; run "repair"`)

// PendingLoss returns when the pending loss was found, or zero. It sends no request if the storage
// has never lost records.
func (s *Records) PendingLoss(ctx context.Context) (time.Time, error) {
	return s.unhandledLoss(ctx, s.opt.LastLoss, repairedLossKey, &s.repairedLoss)
}

// unhandledLoss returns the result of last, or zero if the named record holds that time. handled
// caches the record.
func (s *Records) unhandledLoss(ctx context.Context, last func() time.Time, name string, handled *atomic.Int64) (time.Time, error) {
	if last == nil {
		return time.Time{}, nil
	}
	loss := last()
	if loss.IsZero() || handled.Load() == loss.UnixNano() {
		return time.Time{}, nil
	}
	rec, err := s.Read(ctx, name)
	if err != nil {
		return loss, err
	}
	if !rec.Exists() || !bytes.Equal(rec.Inline, encodeLoss(loss)) {
		return loss, nil
	}
	handled.Store(loss.UnixNano())
	return time.Time{}, nil
}

// EndLoss records that a complete repair has followed a result of PendingLoss.
func (s *Records) EndLoss(ctx context.Context, loss time.Time) error {
	return s.Save(kv.UseReserve(ctx), repairedLossKey, encodeLoss(loss))
}

func encodeLoss(loss time.Time) []byte { return loss.UTC().AppendFormat(nil, time.RFC3339Nano) }
