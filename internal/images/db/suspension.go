package db

import (
	"context"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// During a suspension (store.Records.Suspension), a record may have lost its last change without
// any sign. These functions read the records in which such a change would have forbidden something.

// FirstScan returns the time in ScanningKey or CoverageKey, or zero if there has been no such scan.
// If that time may be lost, it returns the start of 1970, so that no image is exempt as older.
func FirstScan(ctx context.Context, records *store.Records, key string) (time.Time, error) {
	rec, err := records.Read(ctx, key)
	if err != nil {
		return time.Time{}, err
	}
	if Visible(rec) {
		return rec.Mtime.Time(), nil
	}
	suspension, err := records.Suspension(ctx)
	if err != nil {
		return time.Time{}, err
	}
	if rec.Unknown() || (rec == nil && !suspension.IsZero()) {
		return time.Unix(0, 0), nil
	}
	return time.Time{}, nil
}

// MayLackSignOut reports whether the sign-out of a session that began at the given time may be
// lost.
func MayLackSignOut(ctx context.Context, records *store.Records, began time.Time) (bool, error) {
	suspension, err := records.Suspension(ctx)
	return began.Before(suspension), err
}

// HasLostTombstone reports whether a token is revoked, although its record may not say so.
func HasLostTombstone(ctx context.Context, records *store.Records, tokenID string) (bool, error) {
	suspension, err := records.Suspension(ctx)
	if err != nil {
		return false, err
	}
	if suspension.IsZero() {
		return false, nil
	}
	return IsListedAsRevoked(ctx, records, tokenID)
}
