package pullrules

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

const (
	// Recently is how long after its last pull an image is included in a Forecast.
	Recently = 30 * 24 * time.Hour
	// maxForecast limits the number of entries in Forecast.Images.
	maxForecast = 10_000
)

// Forecast lists the recently pulled images that violate a rule now, or will within Notice.
type Forecast struct {
	// Images is sorted by each image's most severe violation, and then by repository.
	Images []Image
	// Truncated is true if Images is incomplete, because more than maxForecast images violate a
	// rule.
	Truncated bool
	// Counts holds the number of violating images by rule name and status. It includes the images
	// that were left out of Images.
	Counts map[string]map[Status]int
}

// Image is an entry of a Forecast.
type Image struct {
	Repository string        `json:"repository"`
	Digest     digest.Digest `json:"digest"`
	Tags       []string      `json:"tags,omitempty"`
	// The last pull, refused or not. It may be recorded up to a day too early.
	Pulled     time.Time   `json:"pulled"`
	Violations []Violation `json:"violations"`
}

// Forecast checks the recently pulled images of all repositories that have rules. It needs a few
// reads for each image, and returns an error if the storage fails.
func (c *Checker) Forecast(ctx context.Context) (Forecast, error) {
	rules := c.config.Load().rules
	f := Forecast{Counts: make(map[string]map[Status]int)}
	for i := range rules.Pull {
		f.Counts[rules.Pull[i].Name] = make(map[Status]int)
	}
	for after, more := "", len(rules.Pull) > 0; more; {
		page, hasMore, err := c.images.Repositories(ctx, after, 1000)
		if err != nil {
			return Forecast{}, err
		}
		more = hasMore
		for _, after = range page {
			if len(rules.PullRules(after)) == 0 {
				continue
			}
			list, err := c.forecastRepository(ctx, after)
			if err != nil {
				return Forecast{}, err
			}
			f.add(list)
		}
	}
	slices.SortStableFunc(f.Images, func(a, b Image) int { return bySeverity(a.Violations[0], b.Violations[0]) })
	return f, nil
}

func (f *Forecast) add(list []Image) {
	for _, image := range list {
		// Count an image once per rule, even if it both lacks a signature and is vulnerable.
		counted := make(map[string]bool)
		for _, v := range image.Violations {
			// counts is nil if a reload of the configuration has added the rule since the forecast
			// began.
			if counts := f.Counts[v.Rule]; counts != nil && !counted[v.Rule] {
				counts[v.Status]++
				counted[v.Rule] = true
			}
		}
	}
	room := min(len(list), maxForecast-len(f.Images))
	f.Images, f.Truncated = append(f.Images, list[:room]...), f.Truncated || room < len(list)
}

// forecastRepository returns the violating images of a repository, the most recently pulled first.
func (c *Checker) forecastRepository(ctx context.Context, repository string) (list []Image, err error) {
	pulled, err := c.images.PulledSince(ctx, repository, c.opt.Now().Add(-Recently))
	if err != nil {
		return nil, err
	}
	parentStatus := make(map[digest.Digest][]Status)
	for _, d := range slices.Sorted(maps.Keys(pulled)) {
		m, err := c.images.Manifest(ctx, repository, d)
		if errors.Is(err, images.ErrManifestUnknown) {
			continue
		}
		if err != nil {
			return nil, err
		}
		violations := c.Predict(ctx, Pull{Repository: repository, Manifest: m, Within: Notice})
		if len(violations) == 0 {
			continue
		}
		for _, v := range violations {
			if v.Err != nil {
				return nil, v.Err
			}
		}
		tags, err := c.images.CurrentTags(ctx, repository, d)
		if err != nil {
			return nil, err
		}
		list = append(list, Image{repository, d, tags, pulled[d].UTC(), violations})
		if db.IsIndex(m.MediaType) {
			for _, child := range m.Document().Manifests {
				parentStatus[child.Digest] = append(parentStatus[child.Digest], violations[0].Status)
			}
		}
	}
	// A client pulls an index and then the image for its platform, but users think of the two as
	// one image. So omit an untagged image if its parent index is in the list with the same
	// violation status.
	list = slices.DeleteFunc(list, func(image Image) bool {
		return len(image.Tags) == 0 && slices.Contains(parentStatus[image.Digest], image.Violations[0].Status)
	})
	slices.SortStableFunc(list, func(a, b Image) int { return b.Pulled.Compare(a.Pulled) })
	return list, nil
}

// bySeverity orders violations by their status, and then by the time at which they begin.
func bySeverity(a, b Violation) int {
	return cmp.Or(slices.Index(Statuses, a.Status)-slices.Index(Statuses, b.Status), a.From.Compare(b.From))
}
