package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/crypto/bcrypt"

	"github.com/elliptics-registry/elliptics-registry/benchmarks/http/load"
	"github.com/elliptics-registry/elliptics-registry/benchmarks/http/memory"
)

// storm measures how registries answer small requests while many nodes pull one image at once, as
// in a rollout. Each node has its own connections. A second registry of the same kind gets only
// the small requests, and shows how much of their latency is due to the busy machine.
type storm struct {
	comparison
	fleet    fleet
	counts   float64 // the factor for the rates of the probes
	upstream string  // the address at which to serve an upstream registry with the images, or ""
	// prefilled is true if each kind starts with the images of the fleet.
	prefilled bool
	isPlain   bool // without TLS

	with setup
}

func newStorm(c comparison, o options) *storm {
	return &storm{comparison: c, counts: o.counts, upstream: o.cache, isPlain: o.plain, fleet: fleet{Login: o.login, NAT: o.nat, Nodes: o.nodes, Slow: o.slow, Layer: int64(o.layer)}}
}

// interval returns the time between the requests of a probe whose normal rate is perSecond.
func (s *storm) interval(perSecond float64) time.Duration {
	return time.Duration(float64(time.Second) / perSecond / s.counts)
}

// stormResult holds the results of one registry in one round. The probes that write tags are nil
// for a mirror, which accepts no pushes.
type stormResult struct {
	pulls               fleetResult
	read, write, ready  *probe
	idleRead, idleWrite *probe
	smallPull           *probe
	elections           float64 // NaN without a cluster
	used                usage
}

func (r *stormResult) probes() []*probe {
	return slices.DeleteFunc([]*probe{r.read, r.write, r.ready, r.smallPull, r.idleRead, r.idleWrite}, func(p *probe) bool { return p == nil })
}

func (r *stormResult) failures() []failures {
	all := []failures{r.pulls.failures}
	for _, p := range r.probes() {
		all = append(all, p.failures)
	}
	return slices.DeleteFunc(all, func(f failures) bool { return f.Failed == 0 })
}

// stormRows are the rows of the table. A row shows the median of the rounds, unless it is a count.
var stormRows = []struct {
	title   string
	isCount bool
	of      func(*stormResult) float64
}{
	{"the median node is done after, s", false, func(r *stormResult) float64 { return r.pulls.MedianNode.Seconds() }},
	{"all nodes are done after, s", false, func(r *stormResult) float64 { return r.pulls.Took.Seconds() }},
	{"slowest TLS handshake of a node, s", false, func(r *stormResult) float64 { return r.pulls.SlowestHandshake.Seconds() }},
	{"manifest read, median, ms", false, func(r *stormResult) float64 { return r.read.percentile(50) }},
	{"manifest read, p99, ms", false, func(r *stormResult) float64 { return r.read.percentile(99) }},
	{"tag write, median, ms", false, func(r *stormResult) float64 { return r.write.percentile(50) }},
	{"tag write, p99, ms", false, func(r *stormResult) float64 { return r.write.percentile(99) }},
	{"probe on a new connection, median, ms", false, func(r *stormResult) float64 { return r.ready.percentile(50) }},
	{"probe on a new connection, slowest, ms", false, func(r *stormResult) float64 { return r.ready.percentile(100) }},
	{"pull of 3 MiB from another address, median, ms", false, func(r *stormResult) float64 { return r.smallPull.percentile(50) }},
	{"pull of 3 MiB from another address, slowest, ms", false, func(r *stormResult) float64 { return r.smallPull.percentile(100) }},
	{"idle registry: manifest read, median, ms", false, func(r *stormResult) float64 { return r.idleRead.percentile(50) }},
	{"idle registry: manifest read, p99, ms", false, func(r *stormResult) float64 { return r.idleRead.percentile(99) }},
	{"idle registry: tag write, median, ms", false, func(r *stormResult) float64 { return r.idleWrite.percentile(50) }},
	{"idle registry: tag write, p99, ms", false, func(r *stormResult) float64 { return r.idleWrite.percentile(99) }},
	{"CPU time, s", false, func(r *stormResult) float64 { return r.used.after.cpu - r.used.before.cpu }},
	{"peak RSS, MiB", false, func(r *stormResult) float64 { return float64(r.used.after.peak) / (1 << 20) }},
	{"elections in each round", true, func(r *stormResult) float64 { return r.elections }},
	{"failed pulls and requests in each round", true, func(r *stormResult) (n float64) {
		for _, f := range r.failures() {
			n += float64(f.Failed)
		}
		return n
	}},
}

// run prints a table of all rounds, which are interleaved.
func (s *storm) run(ctx context.Context, out io.Writer) error {
	if err := s.prepare(); err != nil {
		return err
	}
	if s.upstream != "" {
		stop, err := s.serveUpstream(ctx)
		if err != nil {
			return err
		}
		defer stop()
	}
	all := make([][]*stormResult, len(s.kinds))
	for round, i := range interleave(0, s.rounds, len(s.kinds)) {
		k := s.kinds[i]
		err := withServer(ctx, k, s.with, func(idle *server) error {
			return withServer(ctx, k, s.with, func(busy *server) error {
				r, err := s.measure(ctx, busy, idle)
				all[i] = append(all[i], r)
				return err
			})
		})
		if errors.Is(err, errors.ErrUnsupported) {
			continue
		}
		if err != nil {
			return fmt.Errorf("%s: %w", k.name, err)
		}
		r := all[i][round]
		s.say("round %d, %s: %.1f s, p99 of reads %s ms", round+1, k.name, r.pulls.Took.Seconds(), number(r.read.percentile(99)))
		for _, f := range r.failures() {
			s.say("  %d failures, first: %s", f.Failed, f.First)
		}
	}
	printHead(out, fmt.Sprintf("%d nodes", s.fleet.Nodes), names(s.kinds))
	for _, row := range stormRows {
		cells := []string{row.title}
		for _, rounds := range all {
			cells = append(cells, stormCell(rounds, row.of, row.isCount))
		}
		printRow(out, cells)
	}
	return nil
}

func stormCell(rounds []*stormResult, of func(*stormResult) float64, isCount bool) string {
	var values []float64
	var texts []string
	for _, r := range rounds {
		values = append(values, of(r))
		texts = append(texts, fmt.Sprint(of(r)))
	}
	switch {
	case len(values) == 0 || math.IsNaN(values[0]):
		return "–"
	case isCount:
		return strings.Join(texts, ", ")
	}
	return number(median(values))
}

// prepare writes the certificate and the password file.
func (s *storm) prepare() error {
	cert, err := newCertificate(s.dir)
	if err != nil {
		return err
	}
	s.with = setup{dir: s.dir, cert: cert}
	s.fleet.CertificateFile = cert.file
	if s.isPlain {
		s.with.cert = nil
	}
	if !s.fleet.Login {
		return nil
	}
	s.with.users = filepath.Join(s.dir, "htpasswd")
	return writeUsers(s.with.users, load.User)
}

// writeUsers writes an htpasswd file in which all users have load.Password.
func writeUsers(file string, users ...string) error {
	const cost = 5 // the default of "htpasswd -B"
	hash, err := bcrypt.GenerateFromPassword([]byte(load.Password), cost)
	if err != nil {
		return err
	}
	var text []byte
	for _, user := range users {
		text = fmt.Appendf(text, "%s:%s\n", user, hash)
	}
	return os.WriteFile(file, text, 0o600)
}

// probeImage is the image whose manifest the probes read and tag.
func probeImage() *load.Image { return load.NewImage("probe", 1, 1000) }

// smallImage is the image that clients outside the fleet pull.
func smallImage() *load.Image { return load.NewImage("small", 1, 3<<20) }

// images returns the images whose layers are pulled.
func (s *storm) images() []*load.Image {
	list := []*load.Image{s.fleet.image(), smallImage()}
	if s.fleet.Slow > 0 {
		list = append(list, s.fleet.slowImage())
	}
	return list
}

func pushAll(ctx context.Context, c *load.Client, images ...*load.Image) error {
	for _, image := range images {
		if err := c.PushImage(ctx, stormRepository, tagOf(image), image); err != nil {
			return err
		}
	}
	return nil
}

// serveUpstream starts a slow registry with all images, and makes the measured registries mirror
// it.
func (s *storm) serveUpstream(ctx context.Context) (stop func(), err error) {
	upstream, err := serveOn(s.upstream, &slow{Handler: memory.New(), shaping: shaping{delay: 20 * time.Millisecond, connectionRate: 50 << 20}})
	if err != nil {
		return nil, fmt.Errorf("-cache: %w", err)
	}
	s.with.upstream = "http://" + upstream.Addr
	c := load.NewClient(s.with.upstream)
	defer c.Close()
	if err := pushAll(ctx, c, append(s.images(), probeImage())...); err != nil {
		return nil, errors.Join(err, upstream.Close())
	}
	return func() { _ = upstream.Close() }, nil
}

// manifestProbes returns the probes that read a manifest and write tags through a client.
func (s *storm) manifestProbes(ctx context.Context, c *load.Client) (read, write *probe, err error) {
	image := probeImage()
	read = &probe{interval: s.interval(50), send: func(ctx context.Context, _ int) error {
		return c.GetManifest(ctx, stormRepository, tagOf(image), image)
	}}
	if s.upstream != "" {
		return read, nil, read.send(ctx, 0)
	}
	write = &probe{interval: s.interval(10), send: func(ctx context.Context, number int) error {
		return c.PutManifest(ctx, stormRepository, fmt.Sprint("probe-", number), image)
	}}
	return read, write, pushAll(ctx, c, image)
}

// measure runs one storm against the registry busy.
func (s *storm) measure(ctx context.Context, busy, idle *server) (r *stormResult, err error) {
	ctx, cancel := context.WithTimeout(ctx, 2*stormTimeout)
	defer cancel()
	f := s.fleet
	f.URL = busy.url
	toBusy, toIdle := f.client(busy.url, s.with.cert), f.client(idle.url, s.with.cert)
	defer toBusy.Close()
	defer toIdle.Close()
	if s.upstream == "" && !s.prefilled {
		if err := pushAll(ctx, toBusy, s.images()...); err != nil {
			return nil, err
		}
	}
	r = &stormResult{elections: math.NaN(), used: usage{server: busy}}
	if r.read, r.write, err = s.manifestProbes(ctx, toBusy); err != nil {
		return nil, err
	}
	if r.idleRead, r.idleWrite, err = s.manifestProbes(ctx, toIdle); err != nil {
		return nil, err
	}
	r.ready = &probe{interval: s.interval(2), send: func(ctx context.Context, _ int) error {
		c := f.clientWith(busy.url, s.with.cert.clientConfig()) // Like a kubelet, it names no host.
		defer c.Close()
		return c.Ready(ctx)
	}}
	small := smallImage()
	r.smallPull = &probe{interval: s.interval(1), send: func(ctx context.Context, number int) error {
		c := f.client(busy.url, s.with.cert)
		defer c.Close()
		c.ConnectFrom(net.IPv4(127, 2, byte(number>>8), byte(number)))
		return c.PullParallel(ctx, stormRepository, tagOf(small), small)
	}}
	if busy.term == nil {
		return r, r.record(ctx, f)
	}
	before, err := busy.term(ctx)
	if err != nil {
		return nil, err
	}
	if err := r.record(ctx, f); err != nil {
		return nil, err
	}
	after, err := busy.term(ctx)
	r.elections = float64(after - before)
	return r, err
}

// record runs the fleet, and the probes for as long as it pulls.
func (r *stormResult) record(ctx context.Context, f fleet) (err error) {
	var probes sync.WaitGroup
	stop := make(chan struct{})
	r.used.Begin()
	r.pulls, err = f.spawn(ctx, func() {
		for _, p := range r.probes() {
			probes.Go(func() { p.run(ctx, stop) })
		}
	})
	close(stop)
	probes.Wait()
	r.used.End()
	return errors.Join(err, r.used.err)
}

// printStorm runs the storm on layers that are only in the bucket.
func (b *buckets) printStorm(ctx context.Context, o options, out io.Writer) error {
	s := newStorm(b.comparison, o)
	s.prefilled = true
	s.kinds = []kind{b.evicting("elliptics", s.images())}
	if o.old != "" {
		old := *b
		old.ours = o.old
		s.kinds = append(s.kinds, old.evicting("old", s.images()))
	}
	return s.run(ctx, out)
}

// evicting describes how to start this project's registry with images whose layers are evicted and
// not cached.
func (b *buckets) evicting(name string, images []*load.Image) kind {
	return kind{name, func(ctx context.Context, with setup) (*server, error) {
		prefix := unique()
		start := func() (*server, error) { return b.start(ctx, with.dir, "always", prefix, smallestLocal) }
		err := session(start, func(_ *server, c *load.Client) error {
			if err := pushAll(ctx, c, images...); err != nil {
				return err
			}
			return b.evictAll(ctx, with.dir, c, images)
		})
		if err != nil {
			return nil, err
		}
		s := &server{}
		return s, s.serve(ctx, with, b.storage(with.dir, "always", prefix, ampleLocal), nil, b.ours, "serve", "--config")
	}}
}
