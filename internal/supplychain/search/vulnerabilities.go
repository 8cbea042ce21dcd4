package search

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
)

// Overview lists the vulnerabilities of all images that a caller may see.
type Overview struct {
	// List holds the vulnerabilities, beginning with those that affect running images. Further sort
	// keys are, in this order, the severity, whether a fix exists, the number of affected running
	// images, and the number of all affected images.
	List     []*Vulnerability `json:"-"`
	Coverage Coverage         `json:"coverage"`
	// The number of platform images that run in an environment.
	Running          int `json:"running"`
	RunningUnscanned int `json:"running_unscanned"` // the running images whose findings are unknown
}

// Vulnerability summarizes the findings with one ID and one severity. Linux distributions can rate
// the same vulnerability differently, so an ID may appear with several severities.
type Vulnerability struct {
	ID        string        `json:"id"`
	Aliases   []string      `json:"aliases,omitempty"`
	Severity  scan.Severity `json:"severity" jsonschema:"enum=critical,enum=high,enum=medium,enum=low,enum=unknown"`
	Fixes     []Fix         `json:"fixes"` // up to 10 packages, with those that have a fix first
	MoreFixes bool          `json:"more_fixes,omitempty"`
	// The number of affected platform images.
	Images  int `json:"images"`
	Running int `json:"running"` // the number of those that run
	// Environments lists, in sorted order, the environments in which the affected images run.
	Environments []string `json:"environments,omitempty"`
	// Up to 10 running images.
	//
	// If several platforms of a multi-platform tag are affected, the tag appears only once.
	Examples     []Example `json:"examples,omitempty"`
	Repositories []string  `json:"repositories"` // up to 10 affected repositories

	last *manifest // the last image that was counted, so that no image is counted twice
}

// Fix describes an affected package.
//
// It names a package that a vulnerability affects, and the package's versions that fix the
// vulnerability.
type Fix struct {
	Package string `json:"package"`
	Fix     string `json:"fix,omitempty"` // the versions that fix the vulnerability
}

// HasMoreExamples reports whether Examples may omit running images.
func (v Vulnerability) HasMoreExamples() bool {
	return len(v.Examples) == maxPerHit && v.Running > maxPerHit
}

// Example describes a running platform image.
type Example struct {
	Repository string        `json:"repository"`
	Tag        string        `json:"tag,omitempty"` // a tag of the image or of its index
	Digest     digest.Digest `json:"digest"`
}

// Overview summarizes the findings in the repositories for which visible returns true. Its errors
// come from the storage.
func (x *Index) Overview(ctx context.Context, visible func(repository string) bool, environments *running.List) (*Overview, error) {
	v, err := x.view(ctx, visible)
	if err != nil {
		return nil, err
	}
	o := &Overview{Coverage: Coverage{PendingRepositories: v.pending}}
	t := newTally(v.terms)
	withRunning := environments.Repositories()
	for _, r := range v.repositories {
		o.Coverage.add(r)
		_, hasRunning := slices.BinarySearch(withRunning, r.name)
		for i := range r.manifests {
			image := deployment{found: found{repository: r, manifest: &r.manifests[i]}}
			m := image.manifest
			if !m.isImage {
				continue
			}
			if hasRunning {
				image.locate(environments)
			}
			if len(image.environments) > 0 {
				o.Running++
				if !m.scan.isIndexed() {
					o.RunningUnscanned++
				}
			}
			m.scan.terms.each(t.isFinding, func(number int) bool {
				t.vulnerability(number).count(&image)
				return true
			})
		}
	}
	o.List = t.sorted()
	return o, nil
}

// deployment is a single-platform image, together with the environments in which it runs.
type deployment struct {
	found
	environments []string // may have duplicates
	tag          string   // a tag of the image or its index, preferably one that is reported as running
}

// locate sets d.environments and d.tag from the list of running images. An image runs in an
// environment if the list names the image, or an image index that contains it, by digest or by tag.
func (d *deployment) locate(list *running.List) {
	lineage := []*manifest{d.manifest}
	for i := 0; i < len(lineage) && i < maxChildren; i++ {
		m := lineage[i]
		lineage = append(lineage, m.parents...)
		d.environments = append(d.environments, list.Where(d.repository.name, string(m.digest))...)
		for _, t := range m.tags {
			environments := list.Where(d.repository.name, t.name)
			d.environments = append(d.environments, environments...)
			if d.tag == "" || len(environments) > 0 {
				d.tag = t.name
			}
		}
	}
}

// tally counts the affected images for each vulnerability. It adds a vulnerability only when it
// counts the first affected image. It cannot simply list every finding in the dictionary, because
// some findings belong to deleted images, or to images that the caller may not see.
type tally struct {
	terms     []term
	isFinding []bool           // isFinding[n] is true if term n is a finding, not a package
	ofTerm    []*Vulnerability // ofTerm[n] is the vulnerability of term n; nil until decoded
	byID      map[ratedID]*Vulnerability
}

type ratedID struct {
	id       string
	severity scan.Severity
}

func newTally(terms []term) *tally {
	t := &tally{terms: terms, isFinding: make([]bool, len(terms)), ofTerm: make([]*Vulnerability, len(terms)), byID: make(map[ratedID]*Vulnerability)}
	for number, term := range terms {
		t.isFinding[number] = strings.HasPrefix(string(term), separator)
	}
	return t
}

// vulnerability returns the Vulnerability that a finding belongs to, and creates it if necessary.
// The finding is identified by its term number in the dictionary.
func (t *tally) vulnerability(number int) *Vulnerability {
	if v := t.ofTerm[number]; v != nil {
		return v
	}
	f := t.terms[number].finding()
	key := ratedID{f.ID, f.Severity}
	v := t.byID[key]
	if v == nil {
		v = &Vulnerability{ID: f.ID, Severity: f.Severity}
		t.byID[key] = v
	}
	v.Aliases = append(v.Aliases, f.Aliases...)
	v.Fixes = append(v.Fixes, Fix{f.Package, f.Fix})
	t.ofTerm[number] = v
	return v
}

// count records that an image has the vulnerability. It counts the image only once, even if several
// of the image's packages are affected.
func (v *Vulnerability) count(image *deployment) {
	if v.last == image.manifest {
		return
	}
	v.last = image.manifest
	v.Images++
	repository := image.repository.name
	if n := len(v.Repositories); n == 0 || v.Repositories[n-1] != repository {
		v.Repositories = append(v.Repositories, repository)
	}
	if len(image.environments) == 0 {
		return
	}
	v.Running++
	for _, name := range image.environments {
		if i, known := slices.BinarySearch(v.Environments, name); !known {
			v.Environments = slices.Insert(v.Environments, i, name)
		}
	}
	hasSameTag := func(e Example) bool { return e.Repository == repository && e.Tag != "" && e.Tag == image.tag }
	if len(v.Examples) < maxPerHit && !slices.ContainsFunc(v.Examples, hasSameTag) {
		v.Examples = append(v.Examples, Example{repository, image.tag, image.manifest.digest})
	}
}

// sorted returns the counted vulnerabilities in the order that Overview.List documents. It also
// sorts and deduplicates the aliases and fixes of each vulnerability, and truncates the fixes.
func (t *tally) sorted() []*Vulnerability {
	list := make([]*Vulnerability, 0, len(t.byID))
	for _, v := range t.byID {
		slices.Sort(v.Aliases)
		v.Aliases = slices.Compact(v.Aliases)
		slices.SortFunc(v.Fixes, func(a, b Fix) int {
			return cmp.Or(trueFirst(a.Fix != "", b.Fix != ""), cmp.Compare(a.Package, b.Package), cmp.Compare(a.Fix, b.Fix))
		})
		v.Fixes = slices.Compact(v.Fixes)
		v.MoreFixes = len(v.Fixes) > maxPerHit
		v.Fixes = v.Fixes[:min(len(v.Fixes), maxPerHit)]
		list = append(list, v)
	}
	slices.SortFunc(list, func(a, b *Vulnerability) int {
		return cmp.Or(
			trueFirst(a.Running > 0, b.Running > 0),
			cmp.Compare(b.Severity, a.Severity),
			trueFirst(a.Fixes[0].Fix != "", b.Fixes[0].Fix != ""),
			cmp.Compare(b.Running, a.Running),
			cmp.Compare(b.Images, a.Images),
			cmp.Compare(a.ID, b.ID),
		)
	})
	return list
}

func trueFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}
