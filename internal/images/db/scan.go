package db

import (
	"context"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// ScanKey returns the key of the record with the last successful vulnerability scan of a manifest.
// Package scans defines its content.
func ScanKey(repository string, d digest.Digest) string {
	return "scan:" + repository + "@" + string(d)
}

// ScansList returns the key of the list of a repository's scanned manifests. An entry has the
// timestamp of the last attempt. If that attempt failed, the entry's value is the reason.
func ScansList(repository string) string { return "scans:" + repository }

// FixesList is the key of the list of the fixes that vulnerability scans have reported. An entry's
// timestamp is the time of the first report. Package scans defines the entries' names.
const FixesList = "fixes:"

// ScanningKey is the key of the record that the first vulnerability scan writes. Its Mtime is when
// scanning began.
const ScanningKey = "scanning:"

// CoverageKey is like ScanningKey, for the first report that describes an image's system. It shares
// the prefix, so that earlier versions restore it from a backup.
const CoverageKey = "scanning:coverage"

// RemoveScan removes the vulnerability scan result of a manifest, if there is one. The result's
// chunks go to the trash, unless destroy is true, in which case they are removed immediately.
//
// RemoveScan is safe against a concurrent scan. Callers delete the manifest before they call
// RemoveScan, and a scan checks that the manifest still exists after it has written its result.
// Either RemoveScan or the scan therefore removes the result.
func (db *DB) RemoveScan(ctx context.Context, repository string, d digest.Digest, destroy bool) error {
	rec, err := db.records.Read(ctx, ScanKey(repository, d))
	if err != nil {
		return err
	}
	attempts, err := db.records.List(ctx, ScansList(repository))
	if err != nil {
		return err
	}
	if e, ok := attempts.Get(PackDigest(d)); ok && !e.Dropped() {
		if err := db.records.Append(ctx, ScansList(repository), format.Drop(e.Name, e.Timestamp)); err != nil {
			return err
		}
	}
	if !rec.Exists() {
		return nil
	}
	if err := db.DiscardContent(ctx, rec); err != nil {
		return err
	}
	if err := db.records.Write(ctx, Tombstone(rec, db.records.Now())); err != nil {
		return err
	}
	if !destroy || rec.Content.Empty() {
		return nil
	}
	_, err = db.records.Destroy(ctx, rec.Content, rec.Name)
	return err
}
