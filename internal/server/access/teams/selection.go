package teams

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

// ConflictError explains why the state of a team or of the registry does not permit a change.
type ConflictError string

func (e ConflictError) Error() string { return string(e) }

// IsRefusal reports whether an error is an InvalidError or a ConflictError, which change nothing.
func IsRefusal(err error) bool {
	return errors.As(err, new(InvalidError)) || errors.As(err, new(ConflictError))
}

// FieldError is an InvalidError that one field of a team's rule or webhook has caused.
type FieldError struct {
	error
	Field string // as in JSON
}

func (e FieldError) Unwrap() error { return e.error }

// InvalidField returns a FieldError. The format is a clause, as for InvalidError.
func InvalidField(field, format string, args ...any) error {
	return FieldError{InvalidError(fmt.Sprintf(format, args...)), field}
}

// selectionName is compiled on first use, because that takes 1.5 MiB.
var selectionName = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^[\pL\pN][\pL\pN ._-]{0,39}$`)
})

// CheckSelection checks the name and the patterns of what a team has written, such as a "rule". It
// fails with a FieldError.
func CheckSelection(what, namespace string, s policy.Selection) error {
	if !selectionName().MatchString(s.Name) {
		return InvalidField("name", "the name of a %s has 1 to 40 letters, digits, spaces, dots, underscores, and hyphens", what)
	}
	subject := fmt.Sprintf("the %s %q", what, s.Name)
	if s.Repositories != nil && len(s.Repositories) == 0 {
		return InvalidField("repositories", "%s has an empty list of repositories; omit the list to select the whole namespace", subject)
	}
	for _, pattern := range s.Repositories {
		if strings.HasPrefix(pattern, namespace+"/") {
			return InvalidField("repositories", "%s names %q, but its repositories are relative to %s/; omit that part", subject, pattern, namespace)
		}
	}
	return cmp.Or(
		checkPatterns(subject, "tags", s.Tags, policy.CheckTags),
		checkPatterns(subject, "except", s.Except, policy.CheckTags),
		checkPatterns(subject, "repositories", s.Repositories, policy.CheckRepositories),
	)
}

// NamesNamespace reports whether relative patterns include the namespace itself. That pattern looks
// like the whole namespace, but selects only a repository below it.
func NamesNamespace(namespace string, repositories []string) bool {
	return slices.Contains(repositories, namespace)
}

// CheckNewSelection refuses what CheckSelection tolerates in stored settings. It fails with a
// FieldError.
func CheckNewSelection(what, namespace string, s policy.Selection) error {
	if !NamesNamespace(namespace, s.Repositories) {
		return nil
	}
	return InvalidField("repositories", "the %s %q would select only %s/%[3]s, because its repositories are relative to the namespace; omit repositories to select the whole namespace",
		what, s.Name, namespace)
}

func checkPatterns(subject, field string, patterns []string, check func(string) error) error {
	for _, pattern := range patterns {
		if strings.Contains(pattern, "{") { // Matching them can take exponential time.
			return InvalidField(field, "%s has braces in %.64q; write several patterns instead", subject, pattern)
		}
		if err := check(pattern); err != nil {
			return InvalidField(field, "%s has the bad pattern %.64q: %s", subject, pattern, err)
		}
	}
	return nil
}
