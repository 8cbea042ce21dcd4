package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/benchmarks/http/load"
)

// hop identifies the connection on which a benchmark adds network latency.
type hop int

const (
	clientHop   hop = iota // between the client and the registry
	upstreamHop            // between a pull-through cache and its upstream registry
	nodeHop                // between the registry and its Elliptics nodes
)

// route is a way to transfer an image: it combines a client with a network link that has some
// latency. Each route results in two rows of the table, one for the push and one for the pull.
type route struct {
	key, title string
	client     func(ctx context.Context, f *fixture) (client, error)
	hop        hop
	roundTrip  time.Duration
}

// allRoutes returns the routes in the order of the table. Their keys look like oras-40ms.
func allRoutes() (all []route) {
	for _, roundTrip := range []time.Duration{0, 40 * time.Millisecond, 150 * time.Millisecond} {
		for _, r := range []route{
			{key: "http1", title: string(load.HTTP1), client: builtIn(load.HTTP1)},
			{key: "http2", title: string(load.HTTP2), client: builtIn(load.HTTP2)},
			{key: "oras", title: "oras", client: newORAS},
			{key: "crane", title: "crane", client: newCrane},
			{key: "skopeo", title: "skopeo", client: newSkopeo},
			{key: "containerd", title: "containerd", client: newContainerd},
			{key: "docker", title: "docker", client: newDocker},
			{key: "upstream", title: "cache to upstream", client: builtIn(load.HTTP1), hop: upstreamHop},
			{key: "nodes", title: "registry to nodes", client: builtIn(load.HTTP1), hop: nodeHop},
		} {
			r.key = fmt.Sprintf("%s-%dms", r.key, roundTrip.Milliseconds())
			r.title = fmt.Sprintf("%d ms, %s", roundTrip.Milliseconds(), r.title)
			r.roundTrip = roundTrip
			if r.hop != nodeHop || roundTrip > 0 {
				all = append(all, r)
			}
		}
	}
	return all
}

func selectRoutes(expression string) ([]route, error) {
	return selectByKey(allRoutes(), func(r route) string { return r.key }, expression)
}

// links is the benchmark that compares registries over TLS, through network links with latency.
type links struct {
	comparison
	routes []route
}

// transferTimeout limits the time to push and pull one image.
const transferTimeout = 5 * time.Minute

// run measures all routes and prints the table.
func (l *links) run(ctx context.Context, out io.Writer) error {
	f, err := newFixture(l.dir, l.scale.Size)
	if err != nil {
		return err
	}
	var rows []load.Row
	var all []measurement
	for _, r := range l.routes {
		pushes, pulls, err := l.measureRoute(ctx, f, r)
		if err != nil {
			return fmt.Errorf("%s: %w", r.key, err)
		}
		if r.hop != upstreamHop {
			rows = append(rows, load.Row{Key: r.key + " push", Title: r.title + ", push"})
		}
		rows = append(rows, load.Row{Key: r.key + " pull", Title: r.title + ", pull"})
		all = slices.Concat(all, pushes, pulls)
	}
	newTable(names(l.kinds), "", rows, all).printRates(out, "MiB/s")
	return nil
}

// measureRoute returns the measurements of each registry. The rounds are interleaved.
func (l *links) measureRoute(ctx context.Context, f *fixture, r route) (pushes, pulls []measurement, err error) {
	c, err := r.client(ctx, f)
	if err != nil {
		return nil, nil, err
	}
	defer func() { err = errors.Join(err, c.stop()) }()
	for _, k := range l.kinds {
		pushes = append(pushes, measurement{Row: r.key + " push", Server: k.name})
		pulls = append(pulls, measurement{Row: r.key + " pull", Server: k.name})
	}
	for round, i := range interleave(0, l.rounds, len(l.kinds)) {
		l.say("%s, round %d, %s", r.key, round+1, l.kinds[i].name)
		push, pull, err := transfer(ctx, f, r, c, l.kinds[i])
		if errors.Is(err, errors.ErrUnsupported) {
			continue
		}
		if err = errors.Join(err, ctx.Err()); err != nil {
			return nil, nil, fmt.Errorf("%s: %w", l.kinds[i].name, err)
		}
		pushes[i].Samples, pulls[i].Samples = append(pushes[i].Samples, push), append(pulls[i].Samples, pull)
	}
	return pushes, pulls, nil
}

// transfer pushes the image to an empty registry and pulls it again. A failure of the client is
// recorded in the samples.
func transfer(ctx context.Context, f *fixture, r route, c client, k kind) (push, pull sample, err error) {
	ctx, cancel := context.WithTimeout(ctx, transferTimeout)
	defer cancel()
	timed := func(do func(context.Context, string) error, addr string) sample {
		began := time.Now()
		if err := do(ctx, addr); err != nil {
			return sample{Error: err.Error()}
		}
		return sample{Result: load.Result{Ops: 1, Rate: float64(f.size) / (1 << 20) / time.Since(began).Seconds()}}
	}
	with := setup{dir: f.dir, cert: f.cert}
	// pushAndPull pushes the image to the registry under test, and pulls it back. If that registry
	// is a pull-through cache, source is the address of its upstream, and the push goes there
	// instead. Otherwise, source is "".
	pushAndPull := func(source string) error {
		return withServer(ctx, k, with, func(s *server) (err error) {
			addr := s.addr()
			if r.hop == clientHop {
				if addr, err = s.behindLink(addr, r.roundTrip); err != nil {
					return err
				}
			}
			if err := c.prepare(ctx, addr); err != nil {
				return err
			}
			push = timed(c.push, cmp.Or(source, addr))
			if err := c.removeLocal(ctx, addr); err != nil {
				return err
			}
			pull = timed(c.pull, addr)
			return c.removeLocal(ctx, addr)
		})
	}
	switch r.hop {
	case nodeHop:
		with.nodeRoundTrip = r.roundTrip
	case upstreamHop:
		upstream, err := inMemory()
		if err != nil {
			return push, pull, err
		}
		err = withServer(ctx, upstream, with, func(s *server) error {
			addr, err := s.behindLink(s.addr(), r.roundTrip)
			if err != nil {
				return err
			}
			with.upstream = "https://" + addr
			return pushAndPull(s.addr())
		})
		return push, pull, err
	}
	err = pushAndPull("")
	return push, pull, err
}
