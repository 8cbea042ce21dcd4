package exceptions

import (
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

const (
	// AllRepositories is the Exception.Repository that covers every repository of the rule.
	AllRepositories = "**"
	// MaxLifetime limits how long an exception lasts.
	MaxLifetime = 90 * 24 * time.Hour
	// MaxReason limits Exception.Reason, in bytes.
	MaxReason = 300

	// These limits, in bytes, keep the name of a list entry within the limit of the storage.
	maxTarget = 150
	maxRule   = 1000
	// maxBy is the space that a reason leaves for the approver's name in a list entry.
	maxBy = format.MaxEntryValue - MaxReason - 1
)

// Exception describes an approved exception to a pull rule.
//
// It makes a pull rule tolerate one image or one vulnerability.
type Exception struct {
	ID         string    `json:"id"`
	Rule       string    `json:"rule"`
	Repository string    `json:"repository"` // a name, or ** for all repositories of the rule
	Target     string    `json:"target"`     // the ID of a vulnerability, or the digest of an image
	Reason     string    `json:"reason"`
	By         string    `json:"by"` // the approver
	Approved   time.Time `json:"approved"`
	Until      time.Time `json:"until"`
}

// Overlaps reports whether two different exceptions have the same effect in some repository.
func (e *Exception) Overlaps(other *Exception) bool {
	shareRepository := e.Repository == other.Repository || e.Repository == AllRepositories || other.Repository == AllRepositories
	return e.ID != other.ID && e.Rule == other.Rule && strings.EqualFold(e.Target, other.Target) && shareRepository
}

// ErrInvalid is wrapped by the errors for exceptions that cannot be stored as they are.
var ErrInvalid = errors.New("invalid exception")

// Check returns an error that wraps ErrInvalid unless Approve can store the exception with the
// given lifetime.
func (e *Exception) Check(lifetime time.Duration) error {
	var expected string
	switch {
	case e.Repository != AllRepositories && images.CheckRepository(e.Repository) != nil:
		expected = "the repository must be a name such as prod/shop, or ** for all repositories of the rule"
	case len(e.Target) > maxTarget || strings.Contains(e.Target, " ") || !isLine(e.Target):
		expected = "the target must be a vulnerability such as CVE-2026-1234, or the digest of an image"
	case len(e.Rule) > maxRule:
		expected = fmt.Sprintf("the name of the rule must have at most %d bytes", maxRule)
	case len(e.Reason) > MaxReason || !isLine(e.Reason):
		expected = fmt.Sprintf("the reason must be one line of text, with 1 to %d bytes", MaxReason)
	case lifetime < time.Minute || lifetime > MaxLifetime:
		expected = "it must expire after 1 minute to 90 days, such as 12h or 7d"
	default:
		return nil
	}
	return fmt.Errorf("%w: %s", ErrInvalid, expected)
}

// isLine reports whether a text is not blank, and has no character that controls a terminal or
// reorders other text.
func isLine(text string) bool {
	isControl := func(r rune) bool { return unicode.In(r, unicode.Cc, unicode.Bidi_Control, unicode.Zl, unicode.Zp) }
	return strings.TrimSpace(text) != "" && utf8.ValidString(text) && !strings.ContainsFunc(text, isControl)
}

// entryName returns the name of the exception's list entry. Only its last part can contain spaces.
func (e *Exception) entryName() string {
	return strings.Join([]string{e.ID, e.Repository, e.Target, e.Rule}, " ")
}

func (e *Exception) encode(ts format.Timestamp) format.ListEntry {
	entry := format.Add(e.entryName(), ts)
	entry.Size = uint64(e.Until.Unix())
	entry.Value = []byte(e.By + "\n" + e.Reason)
	return entry
}

func decode(entry format.ListEntry) Exception {
	e := Exception{Approved: entry.Timestamp.Time().UTC().Truncate(time.Second), Until: expiryOf(entry)}
	var rest string
	e.ID, rest, _ = strings.Cut(entry.Name, " ")
	e.Repository, rest, _ = strings.Cut(rest, " ")
	e.Target, e.Rule, _ = strings.Cut(rest, " ")
	e.By, e.Reason, _ = strings.Cut(string(entry.Value), "\n")
	return e
}

func expiryOf(entry format.ListEntry) time.Time { return time.Unix(int64(entry.Size), 0).UTC() }

// IDOf returns the ID of the exception whose entry in db.ExceptionsList has the given name.
func IDOf(entryName string) string {
	id, _, _ := strings.Cut(entryName, " ")
	return id
}
