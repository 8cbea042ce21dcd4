package scans

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json/v2"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Result is the scan status of one manifest. The zero value means that no scan was attempted.
type Result struct {
	// Summary describes the last successful scan. It is nil if there is none.
	Summary *Summary
	// Failure describes the last attempt if that attempt failed. Otherwise it is nil.
	Failure *Failure
	// IsDamaged means that the stored result is unreadable. Summary is then nil.
	IsDamaged bool

	record *format.Record
}

// Summary is the part of a successful scan that can be read without decoding the report.
type Summary struct {
	Scanned  time.Time   `json:"scanned"`
	Scanner  string      `json:"scanner"`
	Database time.Time   `json:"database,omitzero"` // the date of the scanner's vulnerability database
	Packages int         `json:"packages"`
	Findings scan.Counts `json:"findings"`
	Fixable  scan.Counts `json:"fixable"` // the findings that have a fix
	// The remaining fields are those of the same names in scan.Report.
	System     scan.System `json:"system,omitzero"`
	VEX        string      `json:"vex,omitempty"`
	Suppressed int         `json:"suppressed,omitempty"`
}

// Failure is a failed scan.
type Failure struct {
	At     time.Time `json:"at"`
	Reason string    `json:"reason"`
}

// Report is a scanner's report as the registry stores it, together with the times at which fixes
// became known.
type Report struct {
	scan.Report
	// FixSeen maps the ID of each fixable finding to the time at which this registry first learned
	// of its fix, possibly from the scan of another image, or under an alias of the vulnerability.
	FixSeen map[string]time.Time `json:"fix_seen,omitempty"`
}

const (
	attrSummary   = "scan"
	formatVersion = 1
)

// summaryAttr is a Summary with a format version. It is stored as JSON in an attribute of a scan
// result's record.
type summaryAttr struct {
	Version int `json:"version"`
	Summary
}

// Result returns the scan status of a manifest. It costs one read of a record and one of a list,
// and does not check that the manifest exists. Its errors come from the storage.
func (s *Store) Result(ctx context.Context, repository string, d digest.Digest) (Result, error) {
	results, err := s.Results(ctx, repository, d)
	if err != nil {
		return Result{}, err
	}
	return results[0], nil
}

// Results is like Result for several manifests, whose records it reads in one batch.
func (s *Store) Results(ctx context.Context, repository string, digests ...digest.Digest) ([]Result, error) {
	if len(digests) == 0 {
		return nil, nil
	}
	attempts, err := s.records.List(ctx, db.ScansList(repository))
	if err != nil {
		return nil, err
	}
	keys := make([]string, len(digests))
	for i, d := range digests {
		keys[i] = db.ScanKey(repository, d)
	}
	records, err := s.records.ReadAll(ctx, keys...)
	if err != nil {
		return nil, err
	}
	results := make([]Result, len(digests))
	for i, rec := range records {
		results[i] = resultOf(rec)
		e, ok := attempts.Get(db.PackDigest(digests[i]))
		if ok && !e.Dropped() && len(e.Value) > 0 && (rec == nil || e.Timestamp > rec.Timestamp) {
			results[i].Failure = &Failure{At: e.Timestamp.Time().UTC(), Reason: string(e.Value)}
		}
	}
	return results, nil
}

func resultOf(rec *format.Record) Result {
	var attr summaryAttr
	if !db.Visible(rec) || json.Unmarshal(rec.Attrs[attrSummary], &attr) != nil || attr.Version != formatVersion {
		return Result{IsDamaged: db.Damaged(rec)}
	}
	return Result{Summary: &attr.Summary, record: rec}
}

// Report returns the report that r.Summary describes, or an empty report if r.Summary is nil. A
// report never changes, so callers may cache it by repository, digest, and Summary.Scanned.
func (s *Store) Report(ctx context.Context, r Result) (*Report, error) {
	report := new(Report)
	if r.record == nil {
		return report, nil
	}
	content, err := s.db.Content(ctx, r.record)
	if err != nil {
		return nil, err
	}
	plain, err := gzip.NewReader(bytes.NewReader(content))
	if err == nil {
		// The stored report can be larger than the uploaded report, because it includes FixSeen and
		// may use more JSON escapes. The limit is therefore a multiple of the limit for uploads.
		err = json.UnmarshalRead(io.LimitReader(plain, 4*scan.MaxBytes), report)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot decode %s: %w", r.record.Name, err)
	}
	return report, nil
}

// LastReport returns the report of a manifest's last successful scan and the time of that scan. The
// report is nil if there is none. Unlike Result, it does not read the list of attempts.
func (s *Store) LastReport(ctx context.Context, repository string, d digest.Digest) (*Report, time.Time, error) {
	rec, err := s.records.Read(ctx, db.ScanKey(repository, d))
	result := resultOf(rec)
	if err != nil {
		return nil, time.Time{}, err
	}
	if result.Summary == nil {
		return nil, time.Time{}, nil
	}
	report, err := s.Report(ctx, result)
	return report, result.Summary.Scanned, err
}

// summarize returns the summary of a report that was stored at the given time.
func (r *Report) summarize(scanned time.Time) Summary {
	summary := Summary{
		Scanned: scanned.UTC(), Scanner: r.Scanner, Database: r.Database,
		Packages: len(r.Packages), System: r.System, VEX: r.VEX, Suppressed: r.Suppressed,
	}
	summary.Findings, summary.Fixable = scan.Count(r.Findings)
	return summary
}

// compressors holds gzip writers, whose allocation costs more than compressing a typical report.
var compressors = sync.Pool{New: func() any { return gzip.NewWriter(nil) }}

// encode returns the two parts of the record that stores the report. attr is the summary as JSON,
// and content is the entire report as gzip-compressed JSON.
func (r *Report) encode(summary Summary) (attr, content []byte, err error) {
	if attr, err = json.Marshal(summaryAttr{formatVersion, summary}); err != nil {
		return nil, nil, fmt.Errorf("%w: %w", scan.ErrInvalid, err)
	}
	var b bytes.Buffer
	compressed := compressors.Get().(*gzip.Writer)
	defer compressors.Put(compressed)
	compressed.Reset(&b)
	if err := json.MarshalWrite(compressed, r); err != nil {
		return nil, nil, err
	}
	err = compressed.Close()
	return attr, b.Bytes(), err
}
