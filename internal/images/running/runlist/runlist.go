// Package runlist decodes the stored list of running images, and finds the manifests of its
// entries. Package running describes the list, and writes it. The reading side is separate, so that
// images.Gate can use it.
package runlist

import (
	"iter"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// State says why an entry is kept. Its image is in the last report (listed), is missing from that
// report but may still run (unconfirmed), or has stopped running and is kept for a rollback
// (departed). The numbers are stored, so they must not change.
type State uint64

// These are the states.
const (
	Listed      State = 0
	Unconfirmed State = 1
	Departed    State = 2
)

func (s State) String() string {
	switch s {
	case Unconfirmed:
		return "unconfirmed"
	case Departed:
		return "departed"
	default:
		return "running"
	}
}

// Separator joins the repository, the reference, and the environment in the name of an entry. It
// occurs in none of them, and sorts before all of their characters, so entries are sorted by
// repository first.
const Separator = " "

// Entry records that a tag or digest runs, or recently ran, in one environment, such as a
// Kubernetes cluster.
type Entry struct {
	Repository, Reference, Environment string
	State                              State
	Since                              format.Timestamp
	Existed                            bool // a report has found the image in the registry
}

// ExistedMark is the stored Value of an entry whose image has existed.
const ExistedMark = "e"

// Name returns the name of the stored entry.
func (e Entry) Name() string {
	return e.Repository + Separator + e.Reference + Separator + e.Environment
}

// In returns the stored form of e in the state s, with the timestamp ts. It ignores e.State and
// e.Since.
func (e Entry) In(s State, ts format.Timestamp) format.ListEntry {
	added := format.Add(e.Name(), ts)
	added.Size = uint64(s)
	if e.Existed {
		added.Value = []byte(ExistedMark)
	}
	return added
}

// Runs reports whether the image is presumed to run, rather than only kept for a rollback.
func (e Entry) Runs() bool { return e.State != Departed }

// IsDigest distinguishes a digest from a tag, which cannot contain a colon.
func IsDigest(reference string) bool { return strings.Contains(reference, ":") }

// WithPrefix yields the list entries whose names begin with a prefix, in order. A nil list is
// empty.
func WithPrefix(list *store.List, prefix string) iter.Seq[format.ListEntry] {
	return func(yield func(format.ListEntry) bool) {
		if list == nil || list.Len() == 0 {
			return
		}
		after := prefix
		// Most prefixes match nothing, so begin with a small page.
		for size := 1; ; size = min(4*size, 1024) {
			page, more := list.Page(after, size, nil)
			for _, e := range page {
				if !strings.HasPrefix(e.Name, prefix) || !yield(e) {
					return
				}
				after = e.Name
			}
			if !more {
				return
			}
		}
	}
}

// Entries decodes and yields the entries whose names begin with prefix. It yields only the entries
// for tags and digests, and skips the environments' headers.
func Entries(list *store.List, prefix string) iter.Seq[Entry] {
	return func(yield func(Entry) bool) {
		for e := range WithPrefix(list, prefix) {
			repository, rest, _ := strings.Cut(e.Name, Separator)
			reference, environment, _ := strings.Cut(rest, Separator)
			if repository != "" && !yield(Entry{repository, reference, environment, State(e.Size), e.Timestamp, string(e.Value) == ExistedMark}) {
				return
			}
		}
	}
}

// Where returns the sorted environments that run exactly this tag or digest or, if reference is "",
// any image of the repository.
func Where(list *store.List, repository, reference string) (environments []string) {
	if list == nil || list.Len() == 0 {
		return nil
	}
	prefix := repository + Separator
	if reference != "" {
		prefix += reference + Separator
	}
	for e := range Entries(list, prefix) {
		if e.Runs() {
			environments = append(environments, e.Environment)
		}
	}
	slices.Sort(environments)
	return slices.Compact(environments)
}
