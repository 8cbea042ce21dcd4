package scanner

import (
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/memo"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
)

const (
	// maxKeptAge is short because the registry dates a result by its upload.
	maxKeptAge = time.Hour
	// maxKeptEntries limits the packages and findings of all kept reports, to about 75 MB.
	maxKeptEntries = 500_000
)

// keptReports holds this scanner's recent reports, for the copies of their images. A stored result
// is never reused, because the scanner of one repository could then decide about another.
type keptReports struct {
	reports  memo.Cache[digest.Digest, *keptReport]
	database time.Time // when the tool's current database was built
}

type keptReport struct {
	*scan.Report
	scanned time.Time
	files   databaseFiles
}

func newKeptReports() *keptReports {
	return &keptReports{reports: memo.Cache[digest.Digest, *keptReport]{Capacity: maxKeptEntries}}
}

func (k *keptReports) put(d digest.Digest, r *keptReport) {
	if r.Database.After(k.database) {
		k.database = r.Database
	}
	k.reports.Put(d, r, 1+len(r.Packages)+len(r.Findings))
}

// get returns the report that a scan would produce now, or nil.
func (k *keptReports) get(d digest.Digest, vex VEX, files databaseFiles) *scan.Report {
	r, ok := k.reports.Get(d)
	if !ok || time.Since(r.scanned) > maxKeptAge || r.VEX != vex.fingerprint() || !r.Database.Equal(k.database) || !r.files.equal(files) {
		return nil
	}
	return r.Report
}
