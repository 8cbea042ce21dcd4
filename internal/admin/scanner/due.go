package scanner

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
)

const (
	// maxListAge is short because a new list may begin with images that were just pushed, and a
	// pull rule may block these images until they are scanned.
	maxListAge = 30 * time.Second
	// listCostFactor limits the time that the registry spends on lists to one twentieth. Within
	// that limit, each job gets a new list, whose first image no other scanner has just been given.
	listCostFactor = 20
	// maxIncompleteLists limits the wait for the registry's search index. While that index is
	// incomplete, an empty list does not mean that no image is due. Each request waits up to 10
	// seconds for the index.
	maxIncompleteLists = 90
)

// dueList is the registry's last list of due images. The zero value has expired.
type dueList struct {
	images  []search.DueImage
	rescans []search.DueImage // the images that have had a scan before
	vex     VEX
	expires time.Time
	// usedExpiry replaces expires once a job has used the list.
	usedExpiry time.Time
	isUsed     bool
	isComplete bool // the registry has examined all repositories
	incomplete int  // the number of consecutive lists that were empty and incomplete
}

func (l *dueList) isFinal() bool { return len(l.images) == 0 && l.isComplete && !l.isUsed }

func (l *dueList) markUsed() {
	l.isUsed = true
	if l.usedExpiry.Before(l.expires) {
		l.expires = l.usedExpiry
	}
}

// listDue replaces the list of due images.
func (d *dispatcher) listDue(ctx context.Context) error {
	vex, err := d.readVEX()
	if err != nil {
		return err
	}
	// Run gives each image one attempt, so that it ends. Watch gives it one in each interval.
	maps.DeleteFunc(d.attempted, func(_ search.DueImage, at time.Time) bool { return d.interval > 0 && time.Since(at) >= d.interval })
	var maxAge time.Duration
	if !d.allSince.IsZero() {
		maxAge = max(time.Since(d.allSince), 1)
	}
	asked := time.Now()
	due, err := d.Registry.Due(ctx, maxAge, vex.fingerprint())
	if err != nil {
		return err
	}
	if due.Repositories == 0 {
		return ErrNoRepositories
	}
	list := dueList{vex: vex, isComplete: due.PendingRepositories == 0, usedExpiry: asked.Add(listCostFactor * time.Since(asked))}
	list.rescans = slices.Clone(due.Images[len(due.Images)-min(max(due.Rescans, 0), len(due.Images)):])
	list.images = slices.DeleteFunc(due.Images, d.wasAttempted)
	lifetime := cmp.Or(d.interval, maxListAge)
	switch {
	case len(list.images) > 0:
		lifetime = min(lifetime, maxListAge)
	case list.isComplete:
	case d.due.incomplete == maxIncompleteLists:
		return fmt.Errorf("the registry cannot index %d of its repositories; its log has the reason", due.PendingRepositories)
	default:
		list.incomplete = d.due.incomplete + 1
		lifetime = time.Second
	}
	list.expires = time.Now().Add(lifetime)
	d.due = list
	return nil
}

func (d *dispatcher) wasAttempted(image search.DueImage) bool { return !d.attempted[image].IsZero() }

// nextDue returns a job for the first due image that may start now, or nil.
func (d *dispatcher) nextDue(ctx context.Context) (*job, error) {
	d.due.images = slices.DeleteFunc(d.due.images, d.wasAttempted)
	isUsedUp := d.due.isUsed && len(d.due.images) == 0
	if isUsedUp || !time.Now().Before(d.due.expires) {
		if err := d.listDue(ctx); err != nil {
			return nil, err
		}
	}
	for _, image := range d.due.images {
		isRescan := slices.Contains(d.due.rescans, image)
		if d.isBusy(image.Digest) || (isRescan && !d.mayRescan()) {
			continue
		}
		d.due.markUsed()
		j := newJob(image, d.due.images, d.due.vex)
		j.isFromDueList = true
		j.isRescan = isRescan
		return j, nil
	}
	return nil, nil
}

// readVEX also reports what the tool cannot honor, once for each version of the documents.
func (d *dispatcher) readVEX() (VEX, error) {
	vex, err := ReadVEX(d.VEXFiles)
	if err != nil {
		return nil, err
	}
	if fingerprint := vex.fingerprint(); fingerprint != d.warnedAbout {
		d.warnedAbout = fingerprint
		for _, warning := range vex.warnings(d.Tool) {
			d.warn(warning)
		}
	}
	return vex, nil
}
