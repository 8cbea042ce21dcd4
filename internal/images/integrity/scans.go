package integrity

import (
	"context"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// checkScan reports a vulnerability scan result whose manifest has been removed. A crash can leave
// such a result, and so can garbage collection by an earlier release that did not support scan
// results.
func (a *analysis) checkScan(ctx context.Context, repository string, d digest.Digest, rec *format.Record) error {
	if a.laterPass || !rec.Exists() || !a.stable(rec.Mtime) {
		return nil
	}
	manifest, err := a.records.ReadEverywhere(ctx, db.ManifestKey(repository, d))
	if err != nil {
		return err
	}
	if manifest.Exists() {
		return nil
	}
	// Reread the scan result before reporting it, because a concurrent purge may have removed it
	// together with the manifest.
	now, err := a.records.Read(ctx, rec.Name)
	if err != nil {
		return err
	}
	if !now.Exists() {
		return nil
	}
	finding := check.Finding{Problem: "forgotten garbage", Path: repository + "@" + string(d), Detail: "scan result of a removed manifest"}
	a.report(finding, func() error { return a.RemoveScan(ctx, repository, d, false) })
	return nil
}
