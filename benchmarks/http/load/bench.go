package load

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

// Scale sets how much work each benchmark row does.
type Scale struct {
	Size    int64 // the size of a large blob, in bytes
	Chunk   int64 // the size of each chunk of a chunked upload, in bytes
	Range   int64 // the size of a range request, in bytes
	Layer   int64 // the size of each of a small image's three layers, in bytes
	Resumed int64 // the size of each blob whose upload is interrupted and resumed, in bytes

	Images       int // the number of small images
	Tags         int // the number of tags that point to one manifest
	Listed       int // the number of tags that the tag-listing benchmarks push and list
	Repositories int // the number of repositories in the catalog
	Page         int
	Heads        int
	Deletes      int
	Resumes      int
	Mounts       int
	Walks        int // how many times a list is read from start to end
}

// FullScale is the default scale, which the flags -size and -counts reduce.
var FullScale = Scale{
	Size: 512 << 20, Chunk: 8 << 20, Range: 1 << 20, Layer: 32 << 10, Resumed: 8 << 20,
	Images: 400, Tags: 2000, Listed: 1000, Repositories: 500, Page: 100, Heads: 8000, Deletes: 800, Resumes: 40, Mounts: 2000, Walks: 300,
}

// Times returns a copy of the scale in which the counts are multiplied by factor. Sizes in bytes
// are unchanged. The page size is only reduced if a tag listing would otherwise have fewer than
// five pages.
func (s Scale) Times(factor float64) Scale {
	for _, n := range []*int{&s.Images, &s.Tags, &s.Listed, &s.Repositories, &s.Heads, &s.Deletes, &s.Resumes, &s.Mounts, &s.Walks} {
		*n = max(1, int(float64(*n)*factor))
	}
	s.Page = min(s.Page, max(1, s.Listed/5))
	return s
}

// clients is the number of small requests that are sent in parallel.
const clients = 8

// Meter is called at the start and the end of the measured part of a row.
type Meter interface {
	Begin()
	End()
}

// Result is the result of a row.
type Result struct {
	Rate     float64 // the throughput, in the unit Row.Unit
	Seconds  float64
	Ops      float64            // the number of operations that succeeded
	Failed   int                // the number of operations that failed
	Failure  string             // the error of the first failed operation
	Received uint64             // bytes that arrived at the client's sockets
	Ratios   map[string]float64 // benchmark-specific ratios by name, such as ReceivedOfBlob
}

// Bench runs rows against one registry.
type Bench struct {
	Client *Client
	Scale  Scale
	Meter  Meter // notified when the measured part begins and ends; may be nil

	// Unique is a string that is included in every generated name and blob, so that a benchmark can
	// run repeatedly on the same registry without colliding with its earlier runs.
	Unique string

	row    string
	result Result
}

// Run runs one benchmark. It returns an error if the preparation or the verification fails, or if
// none of the measured operations succeeds.
func (b *Bench) Run(ctx context.Context, row Row) (Result, error) {
	b.row, b.result = row.Key, Result{Ratios: map[string]float64{}}
	err := row.run(ctx, b)
	if err == nil && b.result.Ops == 0 {
		err = errors.New(b.result.Failure)
	}
	return b.result, err
}

// repo returns the name of a repository that belongs to the current row.
func (b *Bench) repo(name string) string {
	return fmt.Sprintf("bench/%s/%s/%s", b.Unique, b.row, name)
}

func (b *Bench) seed(what string, n int) string {
	return fmt.Sprintf("%s %s %s %d", b.Unique, b.row, what, n)
}

// tag returns the name of the nth tag of this row. The tags of one run share a prefix, so they sort
// next to each other.
func (b *Bench) tag(n int) string { return fmt.Sprintf("%s-%s-%06d", b.Unique, b.row, n) }

// measure runs the measured part of a row: n operations, spread over parallel workers. A failed
// operation is recorded and does not stop the other operations.
func (b *Bench) measure(ctx context.Context, workers, n int, unitsPerOperation float64, operation func(ctx context.Context, i int) error) error {
	if b.Meter != nil {
		b.Meter.Begin()
	}
	before, began := b.Client.Received(), time.Now()
	failed, failure := parallel(ctx, workers, n, operation)
	b.result.Seconds = time.Since(began).Seconds()
	if b.Meter != nil {
		b.Meter.End()
	}
	b.result.Received = b.Client.Received() - before
	b.result.Ops, b.result.Failed = float64(n-failed), failed
	if failure != nil {
		b.result.Failure = failure.Error()
	}
	b.result.Rate = b.result.Ops * unitsPerOperation / b.result.Seconds
	return ctx.Err()
}

// all runs n operations, which must all succeed. It is used for preparation and verification.
func all(ctx context.Context, n int, operation func(ctx context.Context, i int) error) error {
	_, err := parallel(ctx, clients, n, operation)
	return err
}

// parallel runs n operations on several workers. It returns the number of failed operations and the
// first error.
func parallel(ctx context.Context, workers, n int, operation func(ctx context.Context, i int) error) (failed int, first error) {
	var next atomic.Int64
	var mu sync.Mutex
	var wg sync.WaitGroup
	for range min(workers, n) {
		wg.Go(func() {
			for {
				i := int(next.Add(1)) - 1
				if i >= n {
					return
				}
				err := ctx.Err()
				if err == nil {
					err = operation(ctx, i)
				}
				if err != nil {
					mu.Lock()
					failed++
					if first == nil {
						first = err
					}
					mu.Unlock()
				}
			}
		})
	}
	wg.Wait()
	return failed, first
}
