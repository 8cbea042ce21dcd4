package listings

import (
	"context"
	"fmt"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// job is the work for all requests with the same layers, so that a page keeps its place in the
// queue when it reloads itself. Cache.mu guards its fields. Once its reads have finished, they
// no longer change.
type job struct {
	key   digest.Digest
	reads [][]*read // for each image; nil while the job is queued
	users int
}

func (j *job) isQueued() bool { return j.reads == nil }

func (j *job) isReading() bool {
	return slices.ContainsFunc(slices.Concat(j.reads...), func(r *read) bool { return !r.finished })
}

// join adds a request to the job for its layers. A new job starts at once, because it may well fit.
func (c *Cache) join(ctx context.Context, layers [][]*images.Blob) *job {
	digester := digest.Canonical.Digester()
	for _, image := range layers {
		for _, blob := range image {
			_, _ = fmt.Fprint(digester.Hash(), blob.Digest, " ")
		}
		_, _ = fmt.Fprintln(digester.Hash())
	}
	key := digester.Digest()

	c.mu.Lock()
	defer c.mu.Unlock()
	i := slices.IndexFunc(c.jobs, func(j *job) bool { return j.key == key })
	if i < 0 {
		i = len(c.jobs)
		c.jobs = append(c.jobs, &job{key: key, reads: c.acquire(ctx, layers)})
	}
	c.jobs[i].users++
	return c.jobs[i]
}

func (c *Cache) leave(j *job) {
	c.mu.Lock()
	defer c.mu.Unlock()
	j.users--
	if j.users == 0 {
		c.jobs = slices.DeleteFunc(c.jobs, func(other *job) bool { return other == j })
		c.release(j)
	}
}

// isNext reports whether all older jobs have finished reading. The caller holds c.mu.
func (c *Cache) isNext(j *job) bool {
	older := c.jobs[:slices.Index(c.jobs, j)]
	return !slices.ContainsFunc(older, func(j *job) bool { return j.isQueued() || j.isReading() })
}

// queueYoungest frees the memory of the youngest job that is reading, unless no other job is, and
// reports whether it has done so. The caller holds c.mu.
func (c *Cache) queueYoungest() bool {
	reading := slices.DeleteFunc(slices.Clone(c.jobs), func(j *job) bool { return !j.isReading() })
	if len(reading) < 2 {
		return false
	}
	c.release(reading[len(reading)-1])
	return true
}
