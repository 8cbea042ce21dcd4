package scans

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// changesName names a record without content, which is rewritten whenever a scan may have changed
// the verdict of a pull rule.
const changesName = "scans:changed"

// Differs reports whether a scan has other numbers of findings than an earlier scan, which may be
// nil, or if only one of them calls the system unsupported. A pull rule may then reach another
// verdict.
func (s *Summary) Differs(earlier *Summary) bool {
	if earlier == nil {
		earlier = &Summary{}
	}
	return s.Findings != earlier.Findings || s.Fixable != earlier.Fixable || s.IsUnsupported() != earlier.IsUnsupported()
}

// IsUnsupported reports whether the scanner calls the image's system unsupported. s may be nil.
func (s *Summary) IsUnsupported() bool { return s != nil && s.System.Support == scan.Unsupported }

// LastChange returns a value that changes with the first scan of each manifest, and with each scan
// that differs from the previous one (see Summary.Differs). It costs one read.
func (s *Store) LastChange(ctx context.Context) (format.Timestamp, error) {
	last, err := s.images.ReadToolState(ctx, changesName)
	return last.Timestamp(), err
}
