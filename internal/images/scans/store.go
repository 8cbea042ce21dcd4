package scans

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// Header is the HTTP header with which a scanner marks its pulls, so that they do not count as use
// of an image for retention. A registry without access rules has no other way to recognize a
// scanner. The header grants no permission.
const Header = "Elliptics-Scanner"

// ErrNotScannable means that a scan result was submitted for a manifest that needs no scan, such as
// an index or a signature.
var ErrNotScannable = errors.New("the manifest is an index or an artifact, and only platform images are scanned")

// Store reads and writes scan results. It has no state of its own, and is safe for concurrent use.
type Store struct {
	images  *images.Store
	db      *db.DB
	records *store.Records
}

// New returns a Store for the images in s. It does no I/O.
func New(s *images.Store) *Store { return &Store{images: s, db: s.DB(), records: s.DB().Records()} }

// Began returns the time of the first scan in this registry, or zero if there has been none. If
// that time may be lost, it returns the start of 1970, so that no image is exempt as older.
func (s *Store) Began(ctx context.Context) (time.Time, error) {
	return db.FirstScan(ctx, s.records, db.ScanningKey)
}

// CoverageBegan is like Began, for the first report that describes an image's system.
func (s *Store) CoverageBegan(ctx context.Context) (time.Time, error) {
	return db.FirstScan(ctx, s.records, db.CoverageKey)
}

// Put normalizes a report and stores it as the scan result of a manifest. It returns the findings
// that are critical in this report, but were not critical in the manifest's previous result. It
// fails with scan.ErrInvalid, images.ErrManifestUnknown, or ErrNotScannable if the caller is at
// fault.
func (s *Store) Put(ctx context.Context, repository string, d digest.Digest, report *scan.Report) (newCritical []scan.Finding, err error) {
	if err := report.Normalize(); err != nil {
		return nil, err
	}
	differs := false
	err = s.attempt(ctx, repository, d, "", func(ctx context.Context) error {
		if report.System.Support != "" {
			if err := s.begin(ctx, db.CoverageKey); err != nil {
				return err
			}
		}
		old, err := s.records.Read(ctx, db.ScanKey(repository, d))
		if err != nil {
			return err
		}
		previous, err := s.previousReport(ctx, resultOf(old), report)
		if err != nil {
			return err
		}
		newCritical = scan.Subtract(critical(report.Findings), critical(previous.Findings))
		fixSeen, err := s.recordFixes(ctx, report, previous)
		if err != nil {
			return err
		}
		stored := &Report{Report: *report, FixSeen: fixSeen}
		summary := stored.summarize(time.Time{})
		earlier := resultOf(old).Summary
		// Even a clean first scan changes the verdict of a pull rule that waits for it.
		differs = earlier == nil || summary.Differs(earlier)
		return s.write(ctx, db.ScanKey(repository, d), stored, old)
	})
	if err != nil {
		return nil, err
	}
	if differs {
		// Ignore a failure, because the result is stored, and the hourly backup saves it anyway.
		_ = s.images.SaveToolState(ctx, changesName, nil)
	}
	return newCritical, nil
}

// Fail records that the scan of a manifest has failed, and keeps the previous result. If the caller
// is at fault, the error is images.ErrManifestUnknown or ErrNotScannable.
func (s *Store) Fail(ctx context.Context, repository string, d digest.Digest, reason string) error {
	reason = cmp.Or(scan.CleanText(reason), "the scanner gave no reason")
	return s.attempt(ctx, repository, d, reason, func(context.Context) error { return nil })
}

// attempt records an attempt to scan the manifest d. failure is the reason why the scan failed, or
// "" after a success. attempt first calls writeResult to store the result, and then adds an entry
// with failure to the repository's list of scan attempts. If the manifest is deleted concurrently,
// attempt removes the result again.
func (s *Store) attempt(ctx context.Context, repository string, d digest.Digest, failure string, writeResult func(context.Context) error) error {
	ctx, cancel := s.db.Detach(ctx)
	defer cancel()
	m, err := s.images.Manifest(ctx, repository, d)
	if err != nil {
		return err
	}
	if !Scannable(m.Document()) {
		return fmt.Errorf("%s@%s: %w", repository, d, ErrNotScannable)
	}
	if err := s.begin(ctx, db.ScanningKey); err != nil {
		return err
	}
	if err := writeResult(ctx); err != nil {
		return err
	}
	// The new list entry replaces the entry of the previous scan attempt only if it has a higher
	// timestamp. Another machine may have written that entry, so read the list first: the read
	// advances this machine's logical clock past the entry's timestamp.
	if _, err := s.records.List(ctx, db.ScansList(repository)); err != nil {
		return err
	}
	entry := format.Add(db.PackDigest(d), s.records.Now())
	entry.Value = []byte(failure)
	if err := s.records.Append(ctx, db.ScansList(repository), entry); err != nil {
		return err
	}
	now, err := s.records.Read(ctx, db.ManifestKey(repository, d))
	if err != nil {
		return err
	}
	if db.Visible(now) {
		return nil
	}
	return cmp.Or(s.db.RemoveScan(ctx, repository, d, false), fmt.Errorf("%s: %w in %s", d, images.ErrManifestUnknown, repository))
}

// begin records the current time in db.ScanningKey or db.CoverageKey, unless that key has a time.
func (s *Store) begin(ctx context.Context, key string) error {
	began, err := db.FirstScan(ctx, s.records, key)
	if err != nil {
		return err
	}
	if !began.IsZero() {
		return nil
	}
	return s.records.Save(ctx, key, nil)
}

func critical(findings []scan.Finding) []scan.Finding {
	return slices.DeleteFunc(slices.Clone(findings), func(f scan.Finding) bool { return f.Severity != scan.Critical })
}

// previousReport returns the report in old, if the new report has findings that depend on it. A
// lost report counts as empty, because an error would keep the new report from replacing it.
func (s *Store) previousReport(ctx context.Context, old Result, report *scan.Report) (*Report, error) {
	if all, fixable := scan.Count(report.Findings); all.Critical+fixable.Total() == 0 {
		return new(Report), nil
	}
	previous, err := s.Report(ctx, old)
	if quorum.LostEverywhere(err) {
		return new(Report), nil
	}
	return previous, err
}

// write replaces the record old, which may be nil, with a record for the report.
func (s *Store) write(ctx context.Context, key string, report *Report, old *format.Record) error {
	ts := s.records.Now()
	rec, err := s.newRecord(ctx, key, ts, report.summarize(ts.Time()), report)
	if err != nil {
		return err
	}
	if err := s.db.DiscardContent(ctx, old); err != nil {
		return err
	}
	return s.records.Write(ctx, rec)
}

// newRecord returns the record of a report. If the report is large, it also writes its chunks.
func (s *Store) newRecord(ctx context.Context, key string, ts format.Timestamp, summary Summary, report *Report) (*format.Record, error) {
	attr, content, err := report.encode(summary)
	if err != nil {
		return nil, err
	}
	rec := &format.Record{State: format.StateLive, Timestamp: ts, Mtime: ts, Name: key, Inline: content, Attrs: map[string][]byte{attrSummary: attr}}
	if len(content) > format.InlineLimit {
		w := s.records.NewWriter(ctx, key)
		if _, err = w.Write(content); err == nil {
			rec.Content, rec.Inline, err = w.Flush(ctx)
		}
		if err != nil {
			w.Abandon()
			return nil, err
		}
	}
	return rec, nil
}
