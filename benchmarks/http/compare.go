package main

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"iter"
	"os"
	"path/filepath"
	"runtime"
	"time"

	"github.com/elliptics-registry/elliptics-registry/benchmarks/http/load"
)

// sample is the result of running one benchmark (a load.Row) on one registry in one round.
type sample struct {
	load.Result
	Error string `json:",omitempty"` // why the run produced no result; empty if it has one

	CPU           float64 // CPU time of the server, in seconds
	Peak          int64   // peak RSS of the server, in bytes
	Read, Written uint64  // bytes that the server read and wrote, on files and sockets
	Requests      int64   `json:",omitempty"` // requests to the storage, if relays count them
}

// measurement holds all samples of one benchmark row on one registry.
type measurement struct {
	Row     string
	Server  string
	Samples []sample
}

// rowTimeout limits the run time of one benchmark row, including preparation and verification.
const rowTimeout = 20 * time.Minute

// comparison runs a set of benchmark rows on a set of registries.
type comparison struct {
	kinds  []kind
	rows   []load.Row
	scale  load.Scale
	first  int // the number of the first round; a round's number determines which registry runs first
	rounds int
	dir    string       // the parent directory of the registries' stores
	cert   *certificate // nil for plain HTTP
	say    func(format string, args ...any)
}

// run measures each row for c.rounds rounds. In each round, the registries take turns running the
// row once, and a different registry goes first. Every turn uses a newly started registry with an
// empty store, except with -reuse or -url.
func (c *comparison) run(ctx context.Context) ([]measurement, error) {
	var all []measurement
	for _, row := range c.rows {
		of := make([]measurement, len(c.kinds))
		for round, i := range interleave(c.first, c.rounds, len(c.kinds)) {
			k := c.kinds[i]
			c.say("%s, round %d, %s", row.Key, round+1, k.name)
			s, err := c.once(ctx, k, row)
			if err != nil {
				return all, fmt.Errorf("%s: %w", k.name, err)
			}
			of[i].Row, of[i].Server = row.Key, k.name
			of[i].Samples = append(of[i].Samples, s)
		}
		all = append(all, of...)
	}
	return all, nil
}

// interleave yields a pair (round, registry index) for each of the n registries in each round. The
// rounds are numbered from first, and each round starts with a different registry.
func interleave(first, rounds, n int) iter.Seq2[int, int] {
	return func(yield func(round, registry int) bool) {
		for round := first; round < first+rounds; round++ {
			for j := range n {
				if !yield(round, (round+j)%n) {
					return
				}
			}
		}
	}
}

func (c *comparison) once(ctx context.Context, k kind, row load.Row) (s sample, err error) {
	err = withServer(ctx, k, setup{dir: c.dir, cert: c.cert}, func(server *server) (err error) {
		if row.Large {
			if err := warmUp(c.dir, c.scale.Size); err != nil {
				return err
			}
		}
		s, err = c.measureRow(ctx, server, row)
		return err
	})
	return s, err
}

// withServer starts a registry with an empty store, calls the given function, and stops the
// registry. The store is in a temporary directory below with.dir.
func withServer(ctx context.Context, k kind, with setup, use func(*server) error) (err error) {
	if with.dir, err = os.MkdirTemp(with.dir, "store-"); err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(with.dir) }()
	server, err := k.start(ctx, with)
	if err != nil {
		return err
	}
	return errors.Join(use(server), server.stop())
}

// unique returns a random ID, which keeps the names and blobs of one benchmark run apart from those
// of other runs.
func unique() string {
	b := make([]byte, 5)
	_, _ = rand.Read(b) // never fails
	return hex.EncodeToString(b)
}

// measureRow runs a row on a server. If the server fails the row, it records that failure in the
// sample. It returns an error only if the benchmark program itself fails or is interrupted.
func (c *comparison) measureRow(ctx context.Context, s *server, row load.Row) (sample, error) {
	runtime.GC() // so that collecting the garbage of earlier rows does not slow down this row
	limited, cancel := context.WithTimeout(ctx, rowTimeout)
	defer cancel()
	u := &usage{server: s}
	client := load.NewTLSClient(s.url, c.cert.clientConfig(), load.HTTP1)
	defer client.Close()
	bench := load.Bench{Client: client, Scale: c.scale, Unique: unique(), Meter: u}
	result, err := bench.Run(limited, row)
	got := sample{Result: result, CPU: u.after.cpu - u.before.cpu, Peak: u.after.peak, Requests: u.after.requests - u.before.requests,
		Read: u.after.read - u.before.read, Written: u.after.written - u.before.written}
	if err != nil {
		got.Error = err.Error()
	}
	return got, errors.Join(u.err, ctx.Err())
}

// warmUp writes and removes a file of the given size, in order to touch the memory that the page
// cache will use in the next measurement. A virtual machine is slow to access memory that has been
// free for a while. Without the warm-up, the first registry to run after a pause would bear that
// cost.
func warmUp(dir string, size int64) error {
	f, err := os.Create(filepath.Join(dir, "warm"))
	if err != nil {
		return err
	}
	b := make([]byte, 1<<20)
	for ; err == nil && size > 0; size -= int64(len(b)) {
		_, err = f.Write(b)
	}
	return errors.Join(err, f.Sync(), f.Close(), os.Remove(f.Name()))
}
