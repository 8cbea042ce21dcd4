package search

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
)

// Query is a parsed search. It finds everything that matches at least one of its criteria. All of
// its text is in lower case, and an empty field matches nothing.
type Query struct {
	repository string // a part of a repository's name
	// tagRepository and tag are the two halves of a query such as shop/app:1.2. Each is matched as
	// a substring, and both must match. If tagRepository is empty, tags in all repositories are
	// searched.
	tagRepository, tag string
	// words match a repository whose name contains all of them. They match a tag that contains at
	// least one of them, if its repository's name contains the others.
	words           []string
	digests         []string // prefixes of the hexadecimal part of a manifest's or a layer's digest
	packages        []packageQuery
	vulnerabilities []string // complete names, which may contain wildcards
	// severity selects the findings of this severity. It is "critical", "high", or "".
	severity string

	// ifEmpty is the error that Search returns if it finds nothing. It is set if part of the text
	// may be in an unsupported notation and was searched for literally, so that an empty result
	// could mislead.
	ifEmpty error
}

// packageQuery is the part of a Query that matches packages by name and version.
type packageQuery struct {
	name string // a substring of the package's name
	// artifact is the ARTIFACT part of a Maven name GROUP:ARTIFACT, or "". A package with exactly
	// this name matches too, because many SBOMs omit the group.
	artifact string
	versions versionSet
	isPython bool // the query is a package URL of the type pypi
}

// String describes the query in a phrase that can follow "Searched for".
func (q Query) String() string {
	var parts []string
	packages := q.packages
	switch {
	case q.tagRepository != "":
		parts = append(parts, fmt.Sprintf("tags that contain %q in repositories whose names contain %q", q.tag, q.tagRepository))
	case q.repository != "":
		parts = append(parts, fmt.Sprintf("repositories, tags, and packages whose names contain %q", q.repository))
		packages = packages[1:]
	case len(q.words) > 0:
		parts = append(parts, fmt.Sprintf("repositories and tags whose names contain all words of %q", strings.Join(q.words, " ")))
	}
	for _, prefix := range q.digests {
		parts = append(parts, "digests that begin with "+prefix)
	}
	for _, p := range packages {
		parts = append(parts, p.String())
	}
	for _, name := range q.vulnerabilities {
		// Any word is also tried as an ID, which is not worth a mention.
		if advisory.MatchString(name) {
			parts = append(parts, fmt.Sprintf("the vulnerability %q", strings.ToUpper(name)))
		}
	}
	if q.severity != "" {
		parts = append(parts, "vulnerabilities of severity "+q.severity)
	}
	return strings.Join(parts, "; ")
}

func (p packageQuery) String() string {
	text := fmt.Sprintf("packages whose names contain %q", p.name)
	if p.artifact != "" {
		text += fmt.Sprintf(" or are %q", p.artifact)
	}
	if len(p.versions) > 0 {
		text += ", " + p.versions.String()
	}
	return text
}

// contains reports whether name contains part. Both must be in lower case. In part, * stands for
// any text.
func contains(name, part string) bool {
	for piece := range strings.SplitSeq(part, "*") {
		_, rest, found := strings.Cut(name, piece)
		if !found {
			return false
		}
		name = rest
	}
	return part != ""
}

// containsRepository reports whether a repository's name contains part. It also matches if part is
// the complete name with a registry host in front, as in a pull command.
func containsRepository(name, part string) bool {
	host, rest, _ := strings.Cut(part, "/")
	return contains(name, part) || rest == name && (strings.ContainsAny(host, ".:") || host == "localhost")
}

func (q *Query) matchesRepository(name string) bool {
	if len(q.words) > 0 {
		return !slices.ContainsFunc(q.words, func(word string) bool { return !contains(name, word) })
	}
	return containsRepository(name, q.repository)
}

func (q *Query) matchesTag(repository, tag string) bool {
	if len(q.words) > 0 {
		tag = strings.ToLower(tag)
		isInTag := func(word string) bool { return contains(tag, word) }
		isMissing := func(word string) bool { return !isInTag(word) && !contains(repository, word) }
		return slices.ContainsFunc(q.words, isInTag) && !slices.ContainsFunc(q.words, isMissing)
	}
	return (q.tagRepository == "" || containsRepository(repository, q.tagRepository)) && contains(strings.ToLower(tag), q.tag)
}

func (q *Query) matchesDigest(d digest.Digest) bool {
	return slices.ContainsFunc(q.digests, func(prefix string) bool { return strings.HasPrefix(d.Encoded(), prefix) })
}

// matchingTerms returns a slice that says, for each of the given terms (packages and findings),
// whether the term matches the query. It returns nil if no term matches.
func (q *Query) matchingTerms(terms []term) (set []bool) {
	packages := slices.Clone(q.packages)
	for i, p := range packages {
		packages[i].name = nameSeparators.Replace(p.name)
		packages[i].artifact = nameSeparators.Replace(p.artifact)
	}
	for number, t := range terms {
		name, rest, _ := strings.Cut(string(t), separator)
		second, rest, _ := strings.Cut(rest, separator)
		third, _, _ := strings.Cut(rest, separator)
		if name == "" && (third == q.severity || q.matchesVulnerability(second)) || name != "" && matchesPackage(packages, t.pkg()) {
			if set == nil {
				set = make([]bool, len(terms))
			}
			set[number] = true
		}
	}
	return set
}

// matchesVulnerability reports whether the query asks for any of the space-separated vulnerability
// names.
func (q *Query) matchesVulnerability(names string) bool {
	for name := range strings.SplitSeq(names, " ") {
		for _, wanted := range q.vulnerabilities {
			if strings.EqualFold(name, wanted) {
				return true
			}
			if strings.Contains(wanted, "*") {
				if matches, _ := path.Match(wanted, strings.ToLower(name)); matches { // A malformed pattern matches nothing.
					return true
				}
			}
		}
	}
	return false
}
