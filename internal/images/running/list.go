package running

import (
	"context"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

const (
	// RollbackPeriod is how long an image stays protected after it has left an environment.
	RollbackPeriod = 7 * 24 * time.Hour
	// StaleAfter is the age at which an environment's last report counts as stale. It is long
	// enough for an environment that is reported once a day.
	StaleAfter = 48 * time.Hour
)

// state says why an entry is kept. Its image is in the last report (listed), is missing from that
// report but may still run (unconfirmed), or has stopped running and is kept for a rollback
// (departed). The numbers are stored, so they must not change.
type state uint64

const (
	listed      state = 0
	unconfirmed state = 1
	departed    state = 2
)

func (s state) String() string {
	switch s {
	case unconfirmed:
		return "unconfirmed"
	case departed:
		return "departed"
	default:
		return "running"
	}
}

// separator joins the repository, the reference, and the environment in the name of an entry. It
// occurs in none of them, and sorts before all of their characters, so entries are sorted by
// repository first.
const separator = " "

// entry records that a tag or digest runs, or recently ran, in one environment, such as a
// Kubernetes cluster.
type entry struct {
	repository, reference, environment string
	state                              state
	since                              format.Timestamp
	existed                            bool // a report has found the image in the registry
}

// existedMark is the stored Value of an entry whose image has existed.
const existedMark = "e"

func (e entry) image() Image { return Image{e.repository, e.reference} }

func (e entry) name() string {
	return e.repository + separator + e.reference + separator + e.environment
}

// in returns the stored form of e in the state s, with the timestamp ts. It ignores e.state and
// e.since.
func (e entry) in(s state, ts format.Timestamp) format.ListEntry {
	added := format.Add(e.name(), ts)
	added.Size = uint64(s)
	if e.existed {
		added.Value = []byte(existedMark)
	}
	return added
}

// runs reports whether the image is presumed to run, rather than only kept for a rollback.
func (e entry) runs() bool { return e.state != departed }

// isDigest distinguishes a digest from a tag, which cannot contain a colon.
func isDigest(reference string) bool { return strings.Contains(reference, ":") }

// List holds the images that run in each environment (such as a Kubernetes cluster), as of the time
// at which it was read. A nil List is empty.
type List struct {
	images *images.Store
	list   *store.List
}

// Read returns the current List. It costs one read of a cached list.
func Read(ctx context.Context, s *images.Store) (*List, error) {
	list, err := s.DB().Records().List(ctx, db.RunningList)
	if err != nil {
		return nil, err
	}
	return &List{s, list}, nil
}

// Empty reports whether the list has no entries, so that no image is known to run anywhere.
func (l *List) Empty() bool { return l == nil || l.list.Len() == 0 }

// Damaged reports whether the stored list is corrupted. Guard.Protects then reports every image as
// protected, because entries may have been lost.
func (l *List) Damaged() bool { return l != nil && l.list.Damaged() }

// withPrefix yields the list entries whose names begin with a prefix, in order.
func (l *List) withPrefix(prefix string) iter.Seq[format.ListEntry] {
	return func(yield func(format.ListEntry) bool) {
		if l.Empty() {
			return
		}
		after := prefix
		// Most prefixes match nothing, so begin with a small page.
		for size := 1; ; size = min(4*size, 1024) {
			page, more := l.list.Page(after, size, nil)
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

// entries decodes and yields the entries whose names begin with prefix. It yields only the entries
// for tags and digests, and skips the environments' headers.
func (l *List) entries(prefix string) iter.Seq[entry] {
	return func(yield func(entry) bool) {
		for e := range l.withPrefix(prefix) {
			repository, rest, _ := strings.Cut(e.Name, separator)
			reference, environment, _ := strings.Cut(rest, separator)
			if repository != "" && !yield(entry{repository, reference, environment, state(e.Size), e.Timestamp, string(e.Value) == existedMark}) {
				return
			}
		}
	}
}

// Where returns the sorted environments that run exactly this tag or digest. It does no I/O.
func (l *List) Where(repository, reference string) (environments []string) {
	if l.Empty() {
		return nil
	}
	for e := range l.entries(repository + separator + reference + separator) {
		if e.runs() {
			environments = append(environments, e.environment)
		}
	}
	return environments
}

// WhereAny returns the sorted environments that run any image of a repository. It does no I/O.
func (l *List) WhereAny(repository string) (environments []string) {
	for e := range l.entries(repository + separator) {
		if e.runs() {
			environments = append(environments, e.environment)
		}
	}
	slices.Sort(environments)
	return slices.Compact(environments)
}

// Protects reports whether any environment runs exactly this tag or digest, or keeps it for a
// rollback. It does no I/O.
func (l *List) Protects(repository, reference string) bool {
	if l.Empty() {
		return false
	}
	for range l.entries(repository + separator + reference + separator) {
		return true
	}
	return false
}

// Repositories returns the sorted repositories that have running images. It does no I/O.
func (l *List) Repositories() (names []string) {
	for e := range l.entries("") {
		if e.runs() {
			names = append(names, e.repository)
		}
	}
	return slices.Compact(names)
}

// Environment describes a named list of running images. Tags and digests are counted separately.
//
// It summarizes the running images of one place, such as a Kubernetes cluster. In its counts, a tag
// and a digest are two references, even if they name the same image.
type Environment struct {
	Name string `json:"name"`
	// The user who owns the list. It is empty without authentication.
	Reporter string    `json:"reporter"`
	Reported time.Time `json:"reported"` // the time of the last report
	Stale    bool      `json:"stale"`    // whether the last report is older than two days
	Images   int       `json:"images"`   // the references in the last report
	// The references that are kept until an administrator confirms the list.
	//
	// A report has omitted them, but it was suspicious, or its reporter had lost the permission for
	// the repository. They count as running until Confirm is called.
	Unconfirmed int `json:"unconfirmed"`
	// The references that are kept for a rollback.
	Departed int `json:"departed"`
}

// Environments returns all environments, sorted by name. It does no I/O.
func (l *List) Environments() []Environment {
	all := []Environment{}
	positions := make(map[string]int)
	for e := range l.withPrefix(separator) {
		name, reported := strings.TrimPrefix(e.Name, separator), e.Timestamp.Time()
		positions[name] = len(all)
		all = append(all, Environment{
			Name: name, Reporter: string(e.Value), Reported: reported.UTC().Truncate(time.Second),
			Stale: l.images.DB().Options().Now().Sub(reported) > StaleAfter,
		})
	}
	for e := range l.entries("") {
		i, ok := positions[e.environment]
		if !ok {
			// The list is damaged: this entry's environment has no header, so the time of its last
			// report is unknown. Its entries still protect their images. Show the environment as
			// stale, which prompts an operator to report it again or remove it.
			i = len(all)
			positions[e.environment] = i
			all = append(all, Environment{Name: e.environment, Reported: e.since.Time().UTC().Truncate(time.Second), Stale: true})
		}
		switch e.state {
		case unconfirmed:
			all[i].Unconfirmed++
		case departed:
			all[i].Departed++
		default:
			all[i].Images++
		}
	}
	slices.SortFunc(all, func(a, b Environment) int { return strings.Compare(a.Name, b.Name) })
	return all
}

// EnvironmentImage is a tag or a digest that an environment protects.
type EnvironmentImage struct {
	Repository string `json:"repository"`
	Image      string `json:"image"`                                                          // REPOSITORY:TAG or REPOSITORY@DIGEST
	State      string `json:"state" jsonschema:"enum=running,enum=unconfirmed,enum=departed"` // "running", "unconfirmed", or "departed"
}

// ImagesOf returns the tags and digests of an environment, sorted by repository. It does no I/O.
func (l *List) ImagesOf(environment string) (all []EnvironmentImage) {
	for _, e := range l.entriesOf(environment) {
		all = append(all, EnvironmentImage{Repository: e.repository, Image: e.image().String(), State: e.state.String()})
	}
	return all
}
