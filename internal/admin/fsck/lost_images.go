package fsck

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/restore"
	backup "github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/integrity"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Image is an image that cannot be pulled.
type Image struct {
	Name       string `json:"name"` // REPOSITORY:TAG or REPOSITORY@DIGEST
	Repository string `json:"repository"`
	// Bucket and SavedAt are the arguments of "import --at" that bring the image back. They are
	// zero if the image must be pushed again.
	Bucket  string    `json:"bucket,omitempty"`
	SavedAt time.Time `json:"saved_at,omitzero"`
	// Reverted means that the tag points to an earlier image, so the import needs --overwrite.
	Reverted bool `json:"reverted,omitempty"`
}

// lostImages names the images that damage has cost, and looks for them in the backup.
type lostImages struct {
	*integrity.Survey
	store   *images.Store
	checker *integrity.Checker
	url     string // the bucket's URL
	copies  map[images.ImageRef]savedCopy
}

// savedCopy is the newest version of a tag or a manifest in the backup.
type savedCopy struct {
	version    format.Timestamp
	at         time.Time // selects the snapshot
	isReverted bool      // the registry has an earlier version
}

func findLostImages(ctx context.Context, s *backend.Storage, opt Options) (*lostImages, error) {
	store, err := images.New(s.Store(), opt.Images)
	if err != nil {
		return nil, err
	}
	lostAt, err := s.Store().PendingLoss(ctx)
	if err != nil {
		return nil, err
	}
	l := &lostImages{store: store, checker: integrity.New(store), copies: make(map[images.ImageRef]savedCopy)}
	l.Survey, err = l.checker.Survey(ctx, lostAt)
	return l, err
}

// AddSavedImages fills Report.Images with the images that cannot be pulled, but that the backup
// holds. It changes nothing in the storage.
func AddSavedImages(ctx context.Context, s *backend.Storage, opt Options, report *Report) error {
	l, err := findLostImages(ctx, s, opt)
	if err != nil {
		return err
	}
	opt.DryRun = true
	_, err = l.searchBackup(ctx, opt)
	if len(l.Lost) == 0 {
		return err // The findings already say whether the bucket can repair the layers.
	}
	report.Images = slices.DeleteFunc(l.sorted(), func(i Image) bool { return i.SavedAt.IsZero() })
	return err
}

// searchBackup compares the registry with its backup. Unless this is a dry run, it restores the
// lost records whose versions are known to be current.
func (l *lostImages) searchBackup(ctx context.Context, opt Options) (restored []check.Finding, _ error) {
	state, err := backup.Load(ctx, l.store)
	if err != nil {
		return nil, err
	}
	if opt.Bucket == nil {
		return nil, nil
	}
	if state.IsDamaged() {
		// Only the configuration tells whether there is a backup. Search its newest snapshot.
		restored, err = l.searchSnapshots(ctx, opt, restore.Choice{})
		if errors.Is(err, ErrNoBucket) || errors.Is(err, restore.ErrNoBackup) || errors.Is(err, restore.ErrChoice) {
			return restored, nil
		}
		return restored, err
	}
	if state.Value.URL == "" {
		return nil, nil
	}
	l.url = state.Value.URL
	return l.searchSnapshots(ctx, opt, snapshotsToSearch(state.Value)...)
}

func (l *lostImages) searchSnapshots(ctx context.Context, opt Options, choices ...restore.Choice) (restored []check.Finding, _ error) {
	b, err := opt.Bucket(l.store)
	if err != nil {
		return nil, err
	}
	l.url = cmp.Or(l.url, b.Layout().String())
	searched := ""
	for i, choice := range choices {
		if i > 0 && choice.Snapshot == searched {
			continue
		}
		source, err := restore.Open(ctx, b.Layout(), restore.SourceOptions{Choice: choice})
		if i > 0 && errors.Is(err, restore.ErrChoice) { // A newer snapshot has replaced it.
			continue
		}
		if err != nil {
			return restored, err
		}
		searched = source.Snapshot.String()
		err = source.EachSaved(func(saved restore.Saved) error {
			isCurrent, err := l.compare(ctx, saved, source.At)
			if err != nil {
				return err
			}
			if !isCurrent || opt.DryRun {
				return nil
			}
			if err := saved.Reload(kv.UseReserve(ctx), l.store); errors.Is(err, kv.ErrStale) {
				return nil
			} else if err != nil {
				return err
			}
			delete(l.Lost, saved.Image)
			restored = append(restored, check.Finding{Problem: "lost record", Path: saved.Image.String(), Detail: "the bucket has a copy", Repaired: true})
			return nil
		})
		if err := errors.Join(err, source.Close()); err != nil {
			return restored, err
		}
	}
	return restored, nil
}

// snapshotsToSearch selects the newest snapshot, and the last one without problems. They can
// differ even if the state says otherwise, because the backup keeps running.
func snapshotsToSearch(s backup.State) (choices []restore.Choice) {
	if !s.Synced.Snapshot.IsZero() {
		choices = append(choices, restore.Choice{Snapshot: s.Synced.Snapshot.Branch})
	}
	if !s.Complete.IsZero() {
		choices = append(choices, restore.Choice{Snapshot: s.Complete.String()})
	}
	return choices
}

// compare notes what a snapshot tells about an image, and reports whether the saved record may
// replace the registry's.
func (l *lostImages) compare(ctx context.Context, saved restore.Saved, at time.Time) (bool, error) {
	comparison, err := l.checker.Compare(ctx, saved.Image, saved.Version, saved.Target)
	if err != nil {
		return false, err
	}
	if comparison == integrity.Superseded {
		return false, nil
	}
	if comparison != integrity.Present {
		l.Lost[saved.Image] = true
	}
	if saved.Version >= l.copies[saved.Image].version {
		l.copies[saved.Image] = savedCopy{saved.Version, at, comparison == integrity.Reverted}
	}
	return comparison == integrity.LostCurrent, nil
}

// sorted returns the lost and the incomplete images.
func (l *lostImages) sorted() (list []Image) {
	all := maps.Clone(l.Lost)
	maps.Copy(all, l.Incomplete)
	for ref := range all {
		image := Image{Name: ref.String(), Repository: ref.Repository, SavedAt: l.copies[ref].at.UTC()}
		if !image.SavedAt.IsZero() {
			image.Bucket = l.url
			image.Reverted = l.copies[ref].isReverted
		}
		list = append(list, image)
	}
	slices.SortFunc(list, func(a, b Image) int { return cmp.Compare(a.Name, b.Name) })
	return list
}
