package store

import (
	"context"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// A hole in the engine's log may have held a block or a revocation, and no repair can tell. Access
// that depends on them is therefore suspended until the operator accepts the loss. Their lists stay
// readable, so that the operator can first repeat the lost changes. Tokens keep working.

// acceptedHoleKey names the record with the time of the last hole that was accepted.
const acceptedHoleKey = "elliptics-registry:accepted-hole"

// ErrSuspended refuses access during a suspension. It satisfies kv.IsDamage.
var ErrSuspended error = damageError(`the storage may have lost blocks or revocations; review them, and run "repair --accept-loss"`)

// Suspension returns when the current suspension began, or zero. It sends no request if the storage
// has never had a hole.
func (s *Records) Suspension(ctx context.Context) (time.Time, error) {
	return s.unhandledLoss(ctx, s.opt.LastHole, acceptedHoleKey, &s.acceptedHole)
}

// CheckNotSuspended fails with ErrSuspended during a suspension. Call it before you permit anything
// because it is neither blocked nor revoked.
func (s *Records) CheckNotSuspended(ctx context.Context) error {
	since, err := s.Suspension(ctx)
	if err != nil {
		return err
	}
	if since.IsZero() {
		return nil
	}
	return ErrSuspended
}

// EndSuspension records that the operator has accepted a result of Suspension.
func (s *Records) EndSuspension(ctx context.Context, since time.Time) error {
	return s.Save(kv.UseReserve(ctx), acceptedHoleKey, encodeLoss(since))
}
