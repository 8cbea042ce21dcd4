package integrity

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// KeepRestrictions gives a safe value to the records whose absence would permit something. It must
// be called before an unreadable record is discarded. It ends all web sessions, because that record
// may hold the sign-outs of any user.
func (checker *Checker) KeepRestrictions(ctx context.Context) error {
	ctx = kv.UseReserve(ctx)
	if err := checker.backdateFirstScans(ctx, (*format.Record).Unknown); err != nil {
		return err
	}
	pause, err := checker.records.Read(ctx, db.RetentionPauseKey)
	if err != nil {
		return err
	}
	if pause.Unknown() {
		if _, err := gc.PauseRetention(ctx, checker.images); err != nil {
			return err
		}
	}
	return checker.records.Save(ctx, db.SignOutAllKey, nil)
}

// backdateFirstScans dates the lost times of the first scans to 1970, so that no image is exempt
// from a pull rule as older.
func (checker *Checker) backdateFirstScans(ctx context.Context, isLost func(*format.Record) bool) error {
	for _, key := range []string{db.ScanningKey, db.CoverageKey} {
		rec, err := checker.records.Read(ctx, key)
		if err == nil && isLost(rec) {
			err = checker.records.Write(ctx, &format.Record{State: format.StateLive, Timestamp: checker.records.Now(), Mtime: 1, Name: key})
		}
		if err != nil {
			return err
		}
	}
	return nil
}
