package scan

import (
	"fmt"
	"slices"
	"strings"
)

// Severity is the level of a finding. Levels are ordered: a higher value is more severe. The text
// form is the level's name in lower case.
type Severity uint8

// These are the levels. Unknown means that the scanner's database has no rating.
const (
	Unknown Severity = iota
	Low
	Medium
	High
	Critical
)

var severityNames = []string{"unknown", "low", "medium", "high", "critical"}

// ParseSeverity returns the level with the given name, or an error that lists the valid names.
func ParseSeverity(name string) (Severity, error) {
	if i := slices.Index(severityNames, name); i >= 0 {
		return Severity(i), nil
	}
	return Unknown, fmt.Errorf("invalid severity %.40q; expected one of %s", name, strings.Join(severityNames, ", "))
}

func (s Severity) String() string { return severityNames[s] }

// MarshalText implements encoding.TextMarshaler.
func (s Severity) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (s *Severity) UnmarshalText(text []byte) (err error) {
	*s, err = ParseSeverity(string(text))
	return err
}

// Counts describes the number of findings at each level.
type Counts struct {
	Critical int `json:"critical"`
	High     int `json:"high"`
	Medium   int `json:"medium"`
	Low      int `json:"low"`
	Unknown  int `json:"unknown"`
}

func (c *Counts) level(s Severity) *int {
	return [...]*int{&c.Unknown, &c.Low, &c.Medium, &c.High, &c.Critical}[s]
}

// Add counts one finding.
func (c *Counts) Add(s Severity) { *c.level(s)++ }

// At returns the number of findings at exactly the level s.
func (c Counts) At(s Severity) int { return *c.level(s) }

// AtLeast returns the number of findings at or above the level s.
func (c Counts) AtLeast(s Severity) (n int) {
	for ; s <= Critical; s++ {
		n += c.At(s)
	}
	return n
}

// Max returns the higher of the two counts at each level.
func (c Counts) Max(other Counts) Counts {
	for s := Unknown; s <= Critical; s++ {
		*c.level(s) = max(c.At(s), other.At(s))
	}
	return c
}

// Total returns the number of findings.
func (c Counts) Total() int { return c.AtLeast(Unknown) }
