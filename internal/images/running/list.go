package running

import (
	"context"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running/runlist"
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

// Damaged reports whether the stored list is corrupted. Every image then counts as running,
// because entries may have been lost.
func (l *List) Damaged() bool { return l != nil && l.list.Damaged() }

// withPrefix yields the stored entries whose names begin with a prefix, in order.
func (l *List) withPrefix(prefix string) iter.Seq[format.ListEntry] {
	return runlist.WithPrefix(l.stored(), prefix)
}

// entries yields the tags and digests whose names begin with a prefix.
func (l *List) entries(prefix string) iter.Seq[runlist.Entry] {
	return runlist.Entries(l.stored(), prefix)
}

func (l *List) stored() *store.List {
	if l == nil {
		return nil
	}
	return l.list
}

func imageOf(e runlist.Entry) Image { return Image{e.Repository, e.Reference} }

// Where returns the sorted environments that run exactly this tag or digest. It does no I/O.
func (l *List) Where(repository, reference string) []string {
	if reference == "" {
		return nil
	}
	return runlist.Where(l.stored(), repository, reference)
}

// WhereAny returns the sorted environments that run any image of a repository. It does no I/O.
func (l *List) WhereAny(repository string) []string { return runlist.Where(l.stored(), repository, "") }

// Images maps each running manifest of a repository to the sorted environments that run it. A
// manifest runs if its digest or one of its tags was reported. The indexes that list such a
// manifest also count as running, and so do the platform manifests of a reported index. The result
// may include deleted manifests. Images costs a few reads for each running image, and no read if
// the repository has no running image.
func (l *List) Images(ctx context.Context, repository string) (map[digest.Digest][]string, error) {
	if l.Empty() {
		return map[digest.Digest][]string{}, nil
	}
	return runlist.Resolve(ctx, l.images.DB(), l.list, repository, runlist.Entry.Runs)
}

// Protects reports whether any environment runs exactly this tag or digest, or keeps it for a
// rollback. It does no I/O.
func (l *List) Protects(repository, reference string) bool {
	if l.Empty() {
		return false
	}
	for range l.entries(repository + runlist.Separator + reference + runlist.Separator) {
		return true
	}
	return false
}

// Repositories returns the sorted repositories that have running images. It does no I/O.
func (l *List) Repositories() (names []string) {
	for e := range l.entries("") {
		if e.Runs() {
			names = append(names, e.Repository)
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
	for e := range l.withPrefix(runlist.Separator) {
		name, reported := strings.TrimPrefix(e.Name, runlist.Separator), e.Timestamp.Time()
		positions[name] = len(all)
		all = append(all, Environment{
			Name: name, Reporter: string(e.Value), Reported: reported.UTC().Truncate(time.Second),
			Stale: l.images.DB().Options().Now().Sub(reported) > StaleAfter,
		})
	}
	for e := range l.entries("") {
		i, ok := positions[e.Environment]
		if !ok {
			// The list is damaged: this entry's environment has no header, so the time of its last
			// report is unknown. Its entries still protect their images. Show the environment as
			// stale, which prompts an operator to report it again or remove it.
			i = len(all)
			positions[e.Environment] = i
			all = append(all, Environment{Name: e.Environment, Reported: e.Since.Time().UTC().Truncate(time.Second), Stale: true})
		}
		switch e.State {
		case runlist.Unconfirmed:
			all[i].Unconfirmed++
		case runlist.Departed:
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
		all = append(all, EnvironmentImage{Repository: e.Repository, Image: imageOf(e).String(), State: e.State.String()})
	}
	return all
}
