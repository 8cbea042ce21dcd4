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
	records, err := checker.records.ReadAll(ctx, db.ScanningKey, db.RetentionPauseKey)
	if err != nil {
		return err
	}
	firstScan, pause := records[0], records[1]
	if firstScan.Unknown() {
		if err := checker.backdateFirstScan(ctx); err != nil {
			return err
		}
	}
	if pause.Unknown() {
		if _, err := gc.PauseRetention(ctx, checker.images); err != nil {
			return err
		}
	}
	return checker.records.Save(ctx, db.SignOutAllKey, nil)
}

// backdateFirstScan dates the first scan to 1970, so that no unscanned image is exempt as older.
func (checker *Checker) backdateFirstScan(ctx context.Context) error {
	return checker.records.Write(ctx, &format.Record{State: format.StateLive, Timestamp: checker.records.Now(), Mtime: 1, Name: db.ScanningKey})
}
