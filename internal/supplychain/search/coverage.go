package search

import (
	"fmt"
	"time"

	"github.com/dustin/go-humanize"
)

// Coverage describes how much was searched. The results are incomplete unless omitted and
// pending_repositories are 0.
//
// It states how many of the images that the caller may see were actually searched. Without it, an
// empty answer could be mistaken for proof that no image has a package.
type Coverage struct {
	// The number of platform images.
	Images       int `json:"images"`        // platform images, without image indexes and artifacts
	WithPackages int `json:"with_packages"` // the images with a complete package list
	Scanned      int `json:"scanned"`       // the images whose findings were searched
	// The scanned images whose system packages were not checked.
	UncheckedSystems int `json:"unchecked_systems,omitempty"`
	// OldestScan is the time of the oldest result among the scanned images. That result cannot
	// include vulnerabilities that were published later.
	OldestScan time.Time `json:"oldest_scan,omitzero"`
	// The images that did not fit into the index.
	Omitted int `json:"omitted"`
	// The repositories that are not indexed yet.
	PendingRepositories int `json:"pending_repositories"`
}

func (c *Coverage) add(r *repository) {
	for i := range r.manifests {
		m := &r.manifests[i]
		if !m.isImage {
			continue
		}
		c.Images++
		complete, omitted := false, false
		m.eachList(func(list *packageList, _ string) {
			complete, omitted = complete || list.complete, omitted || list.omitted
		})
		if omitted {
			c.Omitted++
		} else if complete {
			c.WithPackages++
		}
		if m.scan.isIndexed() {
			c.Scanned++
			if m.scan.isUnchecked {
				c.UncheckedSystems++
			}
			if at := m.scan.succeeded.Time(); c.Scanned == 1 || at.Before(c.OldestScan) {
				c.OldestScan = at.UTC()
			}
		}
	}
}

// IsComplete reports whether the search has covered all the data that the registry has.
func (c Coverage) IsComplete() bool { return c.PendingRepositories == 0 && c.Omitted == 0 }

// String describes the coverage in a few sentences.
func (c Coverage) String() string {
	count := func(n int, one, many string) string {
		if n == 1 {
			return "1 " + one
		}
		return humanize.Comma(int64(n)) + " " + many
	}
	text := fmt.Sprintf("Searched the packages of %s of %s", humanize.Comma(int64(c.WithPackages)), count(c.Images, "image", "images"))
	if without := c.Images - c.WithPackages - c.Omitted; without > 0 {
		text += "; " + count(without, "has", "have") + " no package list"
	}
	if c.Scanned == 0 {
		text += ". No vulnerability scans were searched."
	} else {
		text += fmt.Sprintf(". Searched %s, the oldest from %s.",
			count(c.Scanned, "vulnerability scan", "vulnerability scans"), c.OldestScan.Format("2 January 2006"))
	}
	if c.UncheckedSystems > 0 {
		text += " The scanner has not checked the system packages of " + count(c.UncheckedSystems, "image", "images") + "."
	}
	if c.Omitted > 0 {
		text += " The search index is full, and lacks " + count(c.Omitted, "image", "images") + "."
	}
	if c.PendingRepositories > 0 {
		text += " The results are incomplete, because " + count(c.PendingRepositories, "repository is", "repositories are") + " not indexed yet. Search again shortly."
	}
	return text
}
