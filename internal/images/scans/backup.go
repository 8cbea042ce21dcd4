package scans

import (
	"context"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Saved is the scan status of a manifest, as a backup stores it in JSON. It omits the list of
// packages, which is large, and on which no rule depends.
type Saved struct {
	Repository string        `json:"repository"`
	Digest     digest.Digest `json:"digest"`
	// Attempted is the time of the last attempt. Failure is the reason why that attempt failed, or
	// "".
	Attempted format.Timestamp `json:"attempted"`
	Failure   string           `json:"failure,omitempty"`
	// The remaining fields describe the last successful scan, and are empty if no scan has
	// succeeded. Findings and FixSeen are the fields of the same names in Report.
	Summary  *Summary             `json:"summary,omitempty"`
	Findings []scan.Finding       `json:"findings,omitempty"`
	FixSeen  map[string]time.Time `json:"fixSeen,omitempty"`
}

// Save returns the scan status of a manifest, given the manifest's entry in db.ScansList. If the
// stored report is damaged or lost, the status is saved without a report.
func (s *Store) Save(ctx context.Context, repository string, attempt format.ListEntry) (*Saved, error) {
	d, err := db.UnpackDigest(attempt.Name)
	if err != nil {
		return nil, err
	}
	saved := &Saved{Repository: repository, Digest: d, Attempted: attempt.Timestamp, Failure: string(attempt.Value)}
	rec, err := s.records.Read(ctx, db.ScanKey(repository, d))
	result := resultOf(rec)
	var report *Report
	if err == nil {
		report, err = s.Report(ctx, result)
	}
	if images.IsUnavailable(err) || ctx.Err() != nil {
		return nil, err
	}
	if err == nil {
		saved.Summary = result.Summary
		saved.Findings = report.Findings
		saved.FixSeen = report.FixSeen
	}
	return saved, nil
}

// Load restores a scan status, as returned by Save, to the store that l is loading. It does nothing
// if that store lacks the scanned manifest.
func Load(ctx context.Context, l *images.Loader, saved *Saved) error {
	s := New(l.Store())
	manifest, err := s.records.Read(ctx, db.ManifestKey(saved.Repository, saved.Digest))
	if err != nil {
		return err
	}
	if !db.Visible(manifest) {
		return nil
	}
	if summary := saved.Summary; summary != nil {
		report := &Report{
			Report: scan.Report{
				Scanner: summary.Scanner, Database: summary.Database, Findings: saved.Findings,
				System: summary.System, VEX: summary.VEX, Suppressed: summary.Suppressed,
			},
			FixSeen: saved.FixSeen,
		}
		ts := l.Timestamp(format.Timestamp(summary.Scanned.UnixNano()))
		rec, err := s.newRecord(ctx, db.ScanKey(saved.Repository, saved.Digest), ts, *summary, report)
		if err != nil {
			return err
		}
		if err := l.AddRecord(ctx, rec); err != nil {
			return err
		}
	}
	attempt := format.Add(db.PackDigest(saved.Digest), l.Timestamp(saved.Attempted))
	attempt.Value = []byte(saved.Failure)
	return l.AddEntry(ctx, db.ScansList(saved.Repository), attempt)
}
