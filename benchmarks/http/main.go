// Command http compares registries over HTTP: this project's registry, CNCF Distribution with its
// filesystem driver, an in-memory registry as the upper limit, and others by URL. It prints a
// Markdown table with one row for each benchmark, so the code calls a benchmark a "row".
//
// Each benchmark runs for several rounds. In each round, the registries take turns running it once,
// each with an empty store. All transferred data is verified.
//
// Run it with "go -C benchmarks/http run . FLAGS", where FLAGS is one of these lines. URL is the
// address of a bucket, such as http://127.0.0.1:9000/BUCKET.
//
//	[-rounds 3] [-rows push] [-servers elliptics] [-size 512MiB] [-zot PROGRAM]
//	-growth tags=100000,repositories=100000,blobs=1000000 [-store DIR]
//	-lived-in 1000,10000,100000 [-teams 100] [-bucket URL] [-zot PROGRAM] [-old PROGRAM]
//	-reports -store DIR [-old PROGRAM] [-rows 'du|ls']
//	-links [-rows 'oras|40ms'] [-size 128MiB] [-zot PROGRAM]
//	-headers -size 4GiB [-cluster 3]
//	-stall
//	-failover [-cluster 5]
//	-crowd 1000 -servers elliptics
//	-storm 1200 -layer 4MiB [-login] [-nat] [-slow 100] [-cluster 3] [-zot PROGRAM] [-old PROGRAM]
//	-storm 1200 -layer 4MiB [-cache 127.0.0.1:5555 | -bucket URL]
//	-old PROGRAM     (make bench-compare OLD=PROGRAM)
//	-cache 127.0.0.1:5555 [-rounds 3] [-size 512MiB] [-url zot=http://127.0.0.1:5001]
//	-bucket URL [-size 1GiB] [-images 100000]
//	-bucket URL -evicted [-size 1GiB] [-rows partial] [-images 100000 [-layer 2MiB]]
//	-bucket URL -lifecycle -size 16GiB
//	-bucket URL -recovery -images 10000 [-layer 2MiB] [-period 5m] [-old PROGRAM]
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/elliptics-registry/elliptics-registry/benchmarks/http/load"
)

func main() {
	serveMemory()
	runNodes()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "http:", err)
		os.Exit(1)
	}
}

// options are the values of the flags.
type options struct {
	ours, old, distribution, rows, servers, dir, json, growth, store, cache, bucket  string
	rounds, groups, cluster, crowd, images, storm, slow                              int
	livedIn                                                                          []int
	teams                                                                            int
	counts                                                                           float64
	stall, links, reports, reuse, evicted, recovery, login, nat, failover, lifecycle bool
	headers                                                                          bool
	settle, limit, period                                                            time.Duration
	size, layer                                                                      byteSize
	others                                                                           others
}

func parse() options {
	o := options{size: byteSize(load.FullScale.Size), layer: smallLayer}
	flag.StringVar(&o.ours, "ours", "", "elliptics-registry `program` to measure (default: built from this repository)")
	flag.StringVar(&o.distribution, "distribution", "", "CNCF Distribution `program` to measure (default: built from ./distribution)")
	flag.StringVar(&o.old, "old", "", "fails if this registry is slower in any row than this older `program`; with -storm: also measures it, as the leader if -cluster is set")
	flag.DurationVar(&o.limit, "limit", 9*time.Minute, "with -old: `time` for all rounds")
	flag.IntVar(&o.groups, "groups", 1, "also measures this registry with this `number` of groups, each in a node process")
	flag.IntVar(&o.cluster, "cluster", 0, "also measures this registry as a cluster of this `number` of members, through a follower and through the leader; with -old: a follower of each")
	flag.BoolVar(&o.reuse, "reuse", false, "start each registry only once, and run all rows on its growing store; much faster with -cluster")
	flag.Func("zot", "also measures this zot `program`", o.others.addZot)
	flag.Var(&o.others, "url", "also measures the registry `NAME=URL`, which must accept pushes; can be repeated")
	flag.StringVar(&o.servers, "servers", "", "only registries whose name matches this `regexp`: elliptics, elliptics-N, follower, leader, filesystem, memory, zot, or a name of -url")
	flag.StringVar(&o.rows, "rows", "", "only rows whose key matches this `regexp`; see load/rows.go")
	flag.IntVar(&o.rounds, "rounds", 3, "rounds of each measurement; the median counts")
	flag.Var(&o.size, "size", "`size` of a large blob, in bytes or with KiB, MiB or GiB")
	flag.Float64Var(&o.counts, "counts", 1, "`factor` for the number of images, tags, requests and so on")
	flag.StringVar(&o.dir, "dir", ".", "`directory` on the disk to measure; a temporary directory is created in it")
	flag.StringVar(&o.json, "json", "", "writes all samples to this `file`")
	flag.StringVar(&o.growth, "growth", "", "compares a small registry with one filled with `WHAT=N,...`: tags in one repository, repositories, blobs")
	flag.StringVar(&o.store, "store", "", "with -growth: keeps the filled store in this `directory`, or reuses the store that it contains")
	flag.BoolVar(&o.reports, "reports", false, "measures du, garbage-collect, and the first answers of the pages on the -store that -growth has filled; see reports.go for the keys of -rows")
	flag.StringVar(&o.cache, "cache", "", "compares caches of a slow registry, which it serves at this `address`; registries given with -url must already be configured as its caches")
	flag.StringVar(&o.bucket, "bucket", "", "compares the backup with Distribution's s3 driver, on the bucket at this `URL`, with the AWS_* variables")
	flag.IntVar(&o.images, "images", 0, "with -bucket: measures memory and the catalog's size instead, with this `number` of images")
	flag.BoolVar(&o.evicted, "evicted", false, "with -bucket: measures pulls of evicted layers instead (see evicted.go for the keys of -rows) or, with -images, a restore with bucket.local")
	flag.BoolVar(&o.lifecycle, "lifecycle", false, "with -bucket: interrupts, resumes, backs up, evicts, and pulls one layer of -size instead")
	flag.BoolVar(&o.recovery, "recovery", false, "with -bucket and -images: measures the recovery from an empty disk instead; -old then names a program that needs the restore command")
	flag.DurationVar(&o.period, "period", 0, "with -recovery: also measures the backup's lag, and each of its rates of requests for this `time`")
	flag.Var(&o.layer, "layer", "with -storm, or with -images and -evicted or -recovery: `size` of the layer of each image")
	flag.BoolVar(&o.failover, "failover", false, "measures the longest wait of a client when the leader of a -cluster (default 3) gets a signal")
	flag.BoolVar(&o.headers, "headers", false, "measures the longest wait for response headers, with a layer of -size and one of a sixteenth of that")
	flag.BoolVar(&o.stall, "stall", false, "shows the memory that 600 stalled pushes and 800 stalled pulls take")
	flag.DurationVar(&o.settle, "settle", 10*time.Second, "with -stall, -crowd and -images: `time` to wait before memory is measured")
	flag.BoolVar(&o.links, "links", false, "measures pushes and pulls over TLS and long links, with real clients; see links.go for the keys of -rows")
	flag.IntVar(&o.crowd, "crowd", 0, "measures the peak memory with this `number` of concurrent pushes over TLS, which stall or outrun the disk")
	flag.IntVar(&o.storm, "storm", 0, "measures small requests while this `number` of nodes pull an image at once over TLS; -cache mirrors the image, and -bucket evicts it")
	flag.IntVar(&o.slow, "slow", 0, "with -storm: `number` of further clients that read 10 kB/s")
	flag.BoolVar(&o.nat, "nat", false, "with -storm: all nodes share one address, instead of each having its own on loopback")
	flag.BoolVar(&o.login, "login", false, "with -storm: the registries require a password")
	flag.Func("lived-in", "measures each operation under all rules, at these ascending `numbers` of images; -bucket adds a backup", func(text string) (err error) {
		o.livedIn, err = parseSizes(text)
		return err
	})
	flag.IntVar(&o.teams, "teams", 100, "with -lived-in: `number` of teams, each with ten users, an access rule, and a quota")
	flag.Parse()
	return o
}

func say(format string, args ...any) { fmt.Fprintf(os.Stderr, format+"\n", args...) }

func run(ctx context.Context) error {
	o := parse()
	if flag.NArg() > 0 || o.rounds < 1 || o.groups < 1 {
		return errors.New("only flags are accepted, and -rounds and -groups must be at least 1")
	}
	var rows []load.Row
	var reports []report
	var routes []route
	var err error
	switch {
	case o.links:
		routes, err = selectRoutes(o.rows)
	case o.reports:
		reports, err = selectByKey(allReports, func(r report) string { return r.key }, o.rows)
	case o.bucket == "":
		rows, err = selectRows(o.rows)
	}
	if err != nil {
		return err
	}
	dir, err := filepath.Abs(o.dir)
	if err != nil {
		return err
	}
	if dir, err = os.MkdirTemp(dir, "benchmark-"); err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	scale := load.FullScale.Times(o.counts)
	scale.Size = int64(o.size)
	if o.bucket != "" && o.livedIn == nil {
		return runBuckets(ctx, o, comparison{scale: scale, rounds: o.rounds, dir: dir, say: say})
	}
	if o.reports {
		return runReports(ctx, o, reports, dir)
	}
	if o.failover {
		return runFailovers(ctx, o, dir)
	}
	kinds, err := selectKinds(ctx, o, dir)
	if err != nil {
		return err
	}
	if o.reuse {
		if o.links || o.storm > 0 {
			return errors.New("-reuse cannot be combined with -links or -storm, which start each registry with TLS")
		}
		var stop func() error
		kinds, stop = reuse(kinds, dir)
		defer func() {
			if err := stop(); err != nil {
				say("%v", err)
			}
		}()
	}
	c := comparison{kinds: kinds, rows: rows, scale: scale, rounds: o.rounds, dir: dir, say: say}
	baseline := "filesystem"
	var all []measurement
	var slow []load.Row
	switch {
	case o.livedIn != nil:
		return runLivedIn(ctx, o, c, os.Stdout)
	case o.storm > 0:
		return newStorm(c, o).run(ctx, os.Stdout)
	case o.links:
		return (&links{comparison: c, routes: routes}).run(ctx, os.Stdout)
	case o.crowd > 0:
		return (&crowd{kinds: kinds, pushes: o.crowd, duration: o.settle, dir: dir}).run(ctx, os.Stdout)
	case o.headers:
		return c.printHeaderWaits(ctx, os.Stdout)
	case o.stall:
		return (&stalls{kinds: kinds, pushes: 600, pulls: 800, settle: o.settle, dir: dir, out: os.Stdout}).run(ctx)
	case o.cache != "":
		return (&caches{kinds: kinds, address: o.cache, size: int64(o.size), rounds: o.rounds, dir: dir, say: say}).run(ctx, os.Stdout)
	case o.growth != "":
		if len(kinds) != 2 {
			return errors.New("-growth compares two registries: use the default, or select exactly two with -url and -servers, the small one first")
		}
		baseline = kinds[0].name
		g := growth{comparison: c, store: o.store}
		if g.fill, err = parseFill(o.growth); err != nil {
			return err
		}
		if all, err = g.run(ctx); err != nil {
			return err
		}
		rows = g.rows
	case o.old != "":
		if len(kinds) != 2 {
			return errors.New("-old compares two programs, and cannot be combined with -url, -zot or -servers")
		}
		baseline = kinds[0].name
		if all, slow, err = (&changes{comparison: c, limit: o.limit}).run(ctx); err != nil {
			return err
		}
	default:
		if all, err = c.run(ctx); err != nil {
			return err
		}
	}
	newTable(names(kinds), baseline, rows, all).print(os.Stdout)
	if o.json == "" {
		return errSlower(slow)
	}
	b, err := json.MarshalIndent(map[string]any{"scale": scale, "measurements": all}, "", "  ")
	return errors.Join(err, os.WriteFile(o.json, append(b, '\n'), 0o644), errSlower(slow))
}

func selectRows(expression string) ([]load.Row, error) {
	return selectByKey(load.Rows, func(r load.Row) string { return r.Key }, expression)
}

// selectByKey returns the rows whose key matches the expression of -rows.
func selectByKey[Row any](all []Row, key func(Row) string, expression string) ([]Row, error) {
	which, err := regexp.Compile(expression)
	if err != nil {
		return nil, fmt.Errorf("-rows: %w", err)
	}
	rows := slices.DeleteFunc(slices.Clone(all), func(r Row) bool { return !which.MatchString(key(r)) })
	if len(rows) == 0 {
		return nil, fmt.Errorf("-rows: nothing matches %s", expression)
	}
	return rows, nil
}

// selectKinds returns the registries that the flags select for comparison. It builds their programs
// in dir, unless -ours or -distribution names an existing program.
func selectKinds(ctx context.Context, o options, dir string) ([]kind, error) {
	which, err := regexp.Compile(o.servers)
	if err != nil {
		return nil, fmt.Errorf("-servers: %w", err)
	}
	binary, other := o.ours, cmp.Or(o.distribution, filepath.Join(dir, "distribution"))
	if binary == "" {
		binary = filepath.Join(dir, "elliptics-registry")
	} else if binary, err = filepath.Abs(binary); err != nil {
		return nil, err
	}
	fastest, err := inMemory()
	if err != nil {
		return nil, err
	}
	all := []kind{ours("elliptics", binary, 1)}
	if o.groups > 1 {
		all = append(all, ours(fmt.Sprintf("elliptics-%d", o.groups), binary, o.groups))
	}
	if o.cluster > 1 {
		all = append(all, clustered("follower", binary, o.cluster, false), clustered("leader", binary, o.cluster, true))
	}
	all = append(all, distribution(other), fastest)
	if o.old != "" {
		old, err := filepath.Abs(o.old)
		if err != nil {
			return nil, err
		}
		switch {
		case o.storm > 0 && o.cluster > 1:
			all = append(all, clustered("old", old, o.cluster, true))
		case o.storm > 0 || o.livedIn != nil:
			all = append(all, ours("old", old, o.groups))
		case o.cluster > 1:
			all = []kind{clustered("old", old, o.cluster, false), clustered("new", binary, o.cluster, false)}
		default:
			all = []kind{ours("old", old, o.groups), ours("new", binary, o.groups)}
		}
	}
	if o.cache != "" && o.storm == 0 {
		all = []kind{ours("elliptics", binary, 1), distribution(other)}
	}
	if o.growth != "" {
		all = []kind{ours("small", binary, o.groups), ours("grown", binary, o.groups)}
		if len(o.others) > 0 {
			all = nil
		}
	}
	all = append(all, o.others...)
	all = slices.DeleteFunc(all, func(k kind) bool { return !which.MatchString(k.name) })
	if len(all) == 0 {
		return nil, fmt.Errorf("-servers: nothing matches %s", o.servers)
	}
	if o.ours == "" {
		if err := build(ctx, filepath.Join("..", ".."), binary, "./cmd/elliptics-registry"); err != nil {
			return nil, err
		}
	}
	if o.distribution == "" && slices.ContainsFunc(all, func(k kind) bool { return k.name == "filesystem" }) {
		return all, build(ctx, ".", other, "./distribution")
	}
	return all, nil
}

// build builds a program of the module in the given directory.
func build(ctx context.Context, module, out string, args ...string) error {
	out, err := filepath.Abs(out)
	if err != nil {
		return err
	}
	text, err := exec.CommandContext(ctx, "go", append([]string{"-C", module, "build", "-o", out}, args...)...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("building %s (run this in benchmarks/http, or pass -ours): %w\n%s", args[len(args)-1], err, text)
	}
	return nil
}

// byteSize is a flag value such as 16MiB.
type byteSize int64

func (b *byteSize) String() string { return strconv.FormatInt(int64(*b), 10) }

func (b *byteSize) Set(text string) error {
	unit := int64(1)
	for i, suffix := range []string{"KiB", "MiB", "GiB"} {
		if rest, ok := strings.CutSuffix(text, suffix); ok {
			text, unit = rest, 1<<(10*(i+1))
		}
	}
	n, err := strconv.ParseInt(text, 10, 40)
	if err != nil || n < 1 {
		return errors.New("expected a positive number, optionally with KiB, MiB or GiB")
	}
	*b = byteSize(n * unit)
	return nil
}

// others holds the registries that -url and -zot add.
type others []kind

func (o *others) String() string { return "" }

func (o *others) Set(text string) error {
	name, url, ok := strings.Cut(text, "=")
	if !ok || name == "" || !strings.HasPrefix(url, "http") {
		return errors.New("expected NAME=URL")
	}
	*o = append(*o, running(name, url))
	return nil
}

func (o *others) addZot(program string) error {
	path, err := filepath.Abs(program)
	*o = append(*o, zot(path))
	return err
}
