package layout

import (
	"context"
	"errors"

	"github.com/elliptics-registry/elliptics-registry/internal/s3"
)

// Marker records what has ever protected a registry, so that a recovery does not open it by
// accident. Package exposure defines the fields, and compares them with a configuration.
type Marker struct {
	Logins      bool   `json:"logins"`
	Rules       bool   `json:"rules"`
	HadVariable bool   `json:"variable"`
	Setup       string `json:"setup,omitempty"`
}

// With adds the protections of another marker. HadVariable describes the last start with logins, so
// m keeps its own value if it has had such a start. Likewise, Setup belongs to the rules.
func (m Marker) With(other Marker) Marker {
	if !m.Logins {
		return other
	}
	if !m.Rules {
		m.Setup = other.Setup
	}
	m.Rules = m.Rules || other.Rules
	return m
}

// HasTrail reports whether the bucket has any file of an audit trail.
func (b *Bucket) HasTrail(ctx context.Context) (bool, error) {
	err := b.List(ctx, AuditPrefix, func(s3.Object) error { return errSearchEnded })
	if errors.Is(err, errSearchEnded) {
		return true, nil
	}
	return false, err
}
