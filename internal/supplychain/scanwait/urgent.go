package scanwait

import (
	"cmp"
	"context"
	"encoding/json/v2"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
)

const (
	// urgentName names the tool state with the urgent images of all machines, as JSON.
	urgentName = "scans:urgent"
	// urgentPeriod exceeds MaxHold, because a refused client may try again.
	urgentPeriod = 2 * time.Minute
	// entryOverhead is the most that an urgentImage needs in JSON besides its names.
	entryOverhead = 80
	// pollPause is how soon a waiting scanner learns of the urgent images of other machines.
	pollPause = 500 * time.Millisecond
	// maxListed limits UrgentImages. A scanner asks again after each scan.
	maxListed = 10
)

type urgentImage struct {
	Repository string        `json:"repository"`
	Digest     digest.Digest `json:"digest"`
	Pulled     int64         `json:"pulled"` // when the newest held pull arrived, in Unix seconds
	IsCached   bool          `json:"cached,omitzero"`
}

func (u urgentImage) image() search.DueImage {
	return search.DueImage{Repository: u.Repository, Digest: u.Digest}
}

func (u urgentImage) offer() search.Offer {
	offer := search.Offer{Copies: []search.DueImage{u.image()}}
	if u.IsCached {
		offer.Rank = 1
	}
	return offer
}

// byUrgency puts pushed images first. Then it prefers the newest pull, whose client has the most
// time left.
func byUrgency(a, b urgentImage) int {
	switch {
	case a.IsCached == b.IsCached:
		return cmp.Or(cmp.Compare(b.Pulled, a.Pulled), strings.Compare(a.Repository, b.Repository), cmp.Compare(a.Digest, b.Digest))
	case a.IsCached:
		return 1
	}
	return -1
}

// readUrgent returns the stored images that are still urgent. Invalid content counts as empty.
func (q *Queue) readUrgent(ctx context.Context) (list []urgentImage, _ images.ToolState, _ error) {
	state, err := q.images.ReadToolState(ctx, urgentName)
	if err != nil {
		return nil, state, err
	}
	if json.Unmarshal(state.Content(), &list) != nil {
		list = nil
	}
	return slices.DeleteFunc(list, func(u urgentImage) bool { return !isWithin(time.Unix(u.Pulled, 0), urgentPeriod) }), state, nil
}

// publish adds images to the stored ones, and keeps the most urgent that fit into the record.
func (q *Queue) publish(ctx context.Context, added []urgentImage) error {
	if len(added) == 0 || q.opt.ReadOnly {
		return nil
	}
	stored, state, err := q.readUrgent(ctx)
	if err != nil {
		return err
	}
	var merged []urgentImage
	seen := make(map[search.DueImage]bool)
	room := format.InlineLimit
	for _, u := range slices.SortedFunc(slices.Values(slices.Concat(stored, added)), byUrgency) {
		size := len(u.Repository) + len(u.Digest) + entryOverhead
		if size > room {
			break
		}
		if !seen[u.image()] {
			seen[u.image()] = true
			room -= size
			merged = append(merged, u)
		}
	}
	if slices.Equal(merged, stored) {
		return nil
	}
	content, err := json.Marshal(merged)
	if err != nil {
		return err
	}
	if _, err := q.images.ReplaceToolState(ctx, state, content); err != nil {
		return err
	}
	q.published.Notify()
	return nil
}

// Held returns the images whose pulls any machine has recently held. Some may have been scanned.
func (q *Queue) Held(ctx context.Context) (map[search.DueImage]bool, error) {
	list, _, err := q.readUrgent(ctx)
	held := make(map[search.DueImage]bool, len(list))
	for _, u := range list {
		held[u.image()] = true
	}
	return held, err
}

// UrgentImages lists up to 10 images whose pulls await their first scan, the most urgent first.
type UrgentImages struct {
	Images []search.DueImage `json:"images"`
	More   bool              `json:"more"` // true if further images follow
}

// Urgent returns the urgent images of the repositories for which visible returns true. If there are
// none, it waits for one until wait has passed, or the Queue is stopped.
func (q *Queue) Urgent(ctx context.Context, visible func(repository string) bool, wait time.Duration) (*UrgentImages, error) {
	waiting, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	result := &UrgentImages{Images: []search.DueImage{}}
	var examined format.Timestamp
	for {
		published := q.published.Next()
		current := kv.AsOf(ctx, time.Now())
		list, state, err := q.readUrgent(current)
		var offers []search.Offer
		if err == nil && state.Timestamp() != examined {
			examined = state.Timestamp()
			offers, err = q.stillUnscanned(current, list, visible)
		}
		if err != nil {
			return nil, err
		}
		if len(offers) > 0 {
			q.Handouts.HandOut(offers) // Other scanners may have been woken by the same pull.
			result.More = len(offers) > maxListed
			for _, o := range offers[:min(len(offers), maxListed)] {
				result.Images = append(result.Images, o.Copies...)
			}
			return result, nil
		}
		select {
		case <-published:
		case <-time.After(pollPause):
		case <-q.stopped:
			return result, nil
		case <-waiting.Done():
			return result, context.Cause(ctx)
		}
	}
}

// stillUnscanned returns the first visible images that exist and were never scanned.
func (q *Queue) stillUnscanned(ctx context.Context, list []urgentImage, visible func(repository string) bool) (found []search.Offer, _ error) {
	offers := make([]search.Offer, len(list))
	for i, u := range list {
		offers[i] = u.offer()
	}
	q.Handouts.Sort(offers)
	for _, offer := range offers {
		u := offer.Copies[0]
		if len(found) > maxListed {
			break
		}
		if !visible(u.Repository) {
			continue
		}
		results, err := q.scans.Results(ctx, u.Repository, u.Digest)
		if err != nil {
			return nil, err
		}
		if !isUnscanned(results[0]) {
			continue
		}
		switch _, err := q.images.Manifest(ctx, u.Repository, u.Digest); {
		case err == nil:
			found = append(found, offer)
		case !errors.Is(err, images.ErrManifestUnknown) && !errors.Is(err, images.ErrNameUnknown):
			return nil, err
		}
	}
	return found, nil
}
