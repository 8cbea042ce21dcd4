package main

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"
)

// probe is a small request that is repeated on a fixed schedule during a storm.
type probe struct {
	interval time.Duration
	send     func(ctx context.Context, number int) error

	mu        sync.Mutex
	latencies []float64 // in milliseconds, including those of failed requests
	failures
}

// run sends requests until stop is closed, and then waits for their responses. A slow response does
// not delay later requests, and latency counts from the scheduled time. Otherwise a stall would
// appear in only one sample.
func (p *probe) run(ctx context.Context, stop <-chan struct{}) {
	var requests sync.WaitGroup
	defer requests.Wait()
	began := time.Now()
	for number := 0; ; number++ {
		due := began.Add(time.Duration(number) * p.interval)
		requests.Go(func() {
			err := p.send(ctx, number)
			took := time.Since(due)
			p.mu.Lock()
			defer p.mu.Unlock()
			p.latencies = append(p.latencies, took.Seconds()*1000)
			p.add(err)
		})
		select {
		case <-stop:
			return
		case <-time.After(time.Until(due.Add(p.interval))):
		}
	}
}

// percentile returns a latency in milliseconds by the nearest-rank method, or NaN if the probe has
// not run. It must not be called during run.
func (p *probe) percentile(percent float64) float64 {
	if p == nil || len(p.latencies) == 0 {
		return math.NaN()
	}
	slices.Sort(p.latencies)
	return p.latencies[int(math.Ceil(percent*float64(len(p.latencies))/100))-1]
}
