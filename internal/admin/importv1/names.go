package importv1

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/distribution/reference"

	"github.com/elliptics-registry/elliptics-registry/v1"
)

// LibraryNames selects the new names of repositories in the namespace library. In the old registry
// `host/ubuntu` and `host/library/ubuntu` were the same repository; in this registry they are
// different repositories.
type LibraryNames string

// These are the values of LibraryNames.
const (
	LibraryBoth  LibraryNames = "both"  // import library/ubuntu as both ubuntu and library/ubuntu
	LibraryShort LibraryNames = "short" // import library/ubuntu as ubuntu
	LibraryFull  LibraryNames = "full"  // import library/ubuntu under the same name
)

// names returns the repositories of this registry into which the old repository r is imported. A
// repository of the namespace "library" can get two names, as in ubuntu and library/ubuntu.
func (o *Options) names(r v1.Repository) []string {
	if name, ok := o.Rename[r.String()]; ok {
		return []string{name}
	}
	if r.Namespace != v1.Library || o.Library == LibraryFull {
		return []string{r.String()}
	}
	if o.Library == LibraryShort {
		return []string{r.Name}
	}
	return []string{r.Name, r.String()}
}

// checkName returns an error if the name is not valid for a repository in this registry.
func checkName(name string) error {
	if _, err := reference.WithName(name); err != nil {
		return fmt.Errorf("%q is not a valid repository name (lower case letters, digits, and . _ - between them): choose another name with --rename", name)
	}
	return nil
}

var tagPattern = regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9._-]{0,127}$`)

// Selection selects a repository, or one of its tags, for an import.
type Selection struct {
	Repository v1.Repository
	Tag        string // "" for all tags
}

// ParseSelection parses NAME[:TAG] or NAMESPACE/NAME[:TAG].
func ParseSelection(s string) (Selection, error) {
	name, tag := s, ""
	if before, after, ok := strings.CutLast(s, ":"); ok && !strings.Contains(after, "/") {
		name, tag = before, after
		if !tagPattern.MatchString(tag) {
			return Selection{}, fmt.Errorf("%q: %q is not a tag", s, tag)
		}
	}
	r, err := v1.ParseRepository(name)
	return Selection{r, tag}, err
}
