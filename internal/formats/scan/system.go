package scan

import (
	"cmp"
	"fmt"
	"slices"
)

// System describes an image's operating system, and what the scanner says about it.
type System struct {
	// The system's ID and version, such as "debian 12". Absent if the image names no system.
	Name string `json:"name,omitempty"`
	// With no_warning, the scanner has not objected, which does not prove that it has advisories
	// for the system. With ended, the system gets no more fixes. With unchecked and unsupported,
	// the system's packages were not checked, and the latter is the scanner's own verdict.
	Support Support `json:"support" jsonschema:"enum=no_warning,enum=ended,enum=unchecked,enum=unsupported"`
}

// Support is what a scanner says about a system. It is "" in a report that does not tell.
type Support string

// These are the values of Support.
const (
	NoWarning   Support = "no_warning"
	Ended       Support = "ended"
	Unchecked   Support = "unchecked"
	Unsupported Support = "unsupported"
)

// supports lists the values of Support, the worst last.
var supports = []Support{NoWarning, Ended, Unchecked, Unsupported}

// IsUnchecked reports whether the scanner is known to have skipped the system's packages.
func (s System) IsUnchecked() bool { return s.Support == Unchecked || s.Support == Unsupported }

// Warning returns a short phrase that says why findings may be missing, or "".
func (s System) Warning() string {
	name := cmp.Or(s.Name, "unknown system")
	switch s.Support {
	case Ended:
		return name + " gets no more fixes"
	case Unchecked:
		return name + " not checked"
	case Unsupported:
		return name + " unsupported, not checked"
	default:
		return ""
	}
}

// Worse returns the system with the worse support. If they differ and neither has a warning, it
// returns the zero System.
func (s System) Worse(other System) System {
	if s != other && s.Warning() == "" && other.Warning() == "" {
		return System{}
	}
	if slices.Index(supports, other.Support) > slices.Index(supports, s.Support) {
		return other
	}
	return s
}

func (s *System) normalize() error {
	if *s != (System{}) && !slices.Contains(supports, s.Support) {
		return fmt.Errorf("%w: the support of its system is %.40q, which is not one of %q", ErrInvalid, s.Support, supports)
	}
	s.Name = CleanText(fmt.Sprintf("%.*s", maxName, s.Name))
	return nil
}
