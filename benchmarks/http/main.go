// Command http compares registries over HTTP: this project's registry, CNCF Distribution with its
// filesystem driver, an in-memory registry as the upper limit, and others by URL. It prints a
// Markdown table with one row for each benchmark, so the code calls a benchmark a "row".
//
// Each benchmark runs for several rounds. In each round, the registries take turns running it once,
// each with an empty store. All transferred data is verified.
//
// Run it with "go -C benchmarks/http run . COMMAND [FLAGS]". Without arguments, it lists the
// commands.
package main

import (
	"cmp"
	"context"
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
	if err := run(ctx, os.Args[1:]); err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "http:", err)
		os.Exit(1)
	}
}

// options are the values of the flags.
type options struct {
	ours, old, distribution, fixture               string // absolute paths of programs
	driver, minio                                  string // absolute paths of programs
	rows, servers, dir, json, store, cache, bucket string
	cgroup, builds, shape                          string
	rounds, groups, cluster                        int
	pushes, images, nodes, slow, teams             int
	sizes                                          []int
	counts                                         float64
	reuse, login, nat, plain, tls, pulls, requests bool

	distance              time.Duration
	settle, limit, period time.Duration
	size, layer, rate     byteSize
	others                others
}

// allFlags sets the defaults, and returns the flags of all commands.
func (o *options) allFlags() *flag.FlagSet {
	*o = options{size: byteSize(load.FullScale.Size), layer: smallLayer, rate: 2 << 20, sizes: []int{1000, 10000}}
	f := new(flag.FlagSet)
	program := func(path *string, name, usage string) {
		f.Func(name, usage, func(text string) (err error) {
			*path, err = filepath.Abs(text)
			return err
		})
	}
	program(&o.ours, "ours", "elliptics-registry `program` to measure (default: built from this repository)")
	program(&o.distribution, "distribution", "CNCF Distribution `program` to measure (default: built from ./distribution)")
	program(&o.driver, "driver", "Distribution `program` with this project's driver (default: built from examples/distribution)")
	program(&o.minio, "minio", "MinIO `program` (default: minio on the PATH)")
	program(&o.fixture, "fixture", "`program` that fills the store and serves the bucket (default: built from ../fixture)")
	program(&o.old, "old", "also measures this older `program`")
	f.Func("zot", "also measures this zot `program`", o.others.addZot)
	f.Var(&o.others, "url", "also measures the registry `NAME=URL`, which must accept pushes; can be repeated")
	f.IntVar(&o.groups, "groups", 1, "measures this registry with this `number` of groups, each in a node process")
	f.IntVar(&o.cluster, "cluster", 0, "measures this registry as a cluster of this `number` of members")
	f.StringVar(&o.servers, "servers", "", "only registries whose name matches this `regexp`: "+
		"elliptics, elliptics-N, leader, member (any other machine of a cluster), filesystem, s3, driver, driver-N, memory, zot, or a name of -url")
	f.StringVar(&o.rows, "rows", "", "only rows whose key matches this `regexp`; see load/rows.go, or the command's source file")
	f.IntVar(&o.rounds, "rounds", 3, "rounds of each measurement; the median counts")
	f.DurationVar(&o.limit, "limit", 9*time.Minute, "`time` for all rounds")
	f.BoolVar(&o.reuse, "reuse", false, "start each registry only once, and run all rows on its growing store; much faster with -cluster")
	f.BoolVar(&o.requests, "requests", false, "also counts the drivers' requests to their storage, in relays that lower the rates")
	f.BoolVar(&o.tls, "tls", false, "the registries serve HTTP/1.1 over TLS")
	f.Var(&o.size, "size", "`size` of a large blob, in bytes or with KiB, MiB or GiB")
	f.Var(&o.layer, "layer", "`size` of the layer of each image")
	f.Var(&o.rate, "rate", "`size` that the slow link carries in a second")
	f.DurationVar(&o.distance, "distance", 0, "`time` that relays add to each round trip between the drivers and their storage")
	f.Float64Var(&o.counts, "counts", 1, "`factor` for the number of images, tags, requests and so on")
	f.StringVar(&o.dir, "dir", ".", "`directory` on the disk to measure; a temporary directory is created in it")
	f.StringVar(&o.json, "json", "", "writes all samples to this `file`")
	f.StringVar(&o.store, "store", "", "`directory` that keeps the filled store for later runs")
	f.StringVar(&o.bucket, "bucket", "", "`URL` of a bucket, such as http://127.0.0.1:9000/BUCKET; needs the AWS_* variables")
	f.StringVar(&o.cgroup, "cgroup", "", "runs the registry in the control group with this `directory`, to limit its memory")
	f.StringVar(&o.builds, "builds", "", "`directory` of layers that builds.sh has filled")
	f.StringVar(&o.shape, "shape", "builds", "content of the repository: builds (one tag and four layers each), "+
		"releases (two tags and two platforms each), or signed (releases with a signature)")
	f.BoolVar(&o.pulls, "pulls", false, "measures the p99 of another client's pulls during each row, instead of the CPU time")
	f.IntVar(&o.images, "images", 10000, "`number` of images")
	f.DurationVar(&o.period, "period", 0, "also measures the backup's lag; each observation of the backup lasts this `time`")
	f.DurationVar(&o.settle, "settle", 10*time.Second, "`time` to wait before memory is measured")
	f.IntVar(&o.pushes, "pushes", 1000, "`number` of concurrent pushes over TLS")
	f.IntVar(&o.nodes, "nodes", 1200, "`number` of nodes that pull at once")
	f.BoolVar(&o.plain, "plain", false, "the registries serve without TLS")
	f.StringVar(&o.cache, "cache", "", "mirrors the image from a slow registry, which it serves at this `address`")
	f.IntVar(&o.slow, "slow", 0, "`number` of further clients that read 10 kB/s")
	f.BoolVar(&o.nat, "nat", false, "all nodes share one address, instead of each having its own on loopback")
	f.BoolVar(&o.login, "login", false, "the registries require a password")
	f.IntVar(&o.teams, "teams", 100, "`number` of teams; for lived-in, each has ten users, an access rule, and a quota")
	f.Func("sizes", "ascending `numbers` of images at which to measure (default 1000,10000)", func(text string) (err error) {
		o.sizes, err = parseSizes(text)
		return err
	})
	return f
}

// parse returns the command that the arguments select, and its options.
func parse(args []string) (cmd command, o options, err error) {
	i := slices.IndexFunc(commands, func(c command) bool { return len(args) > 0 && c.name == args[0] })
	if i < 0 {
		for _, c := range commands {
			say("  %-10s %s", c.name, c.summary)
		}
		return cmd, o, errors.New(`name one of these commands; "COMMAND -h" lists its flags`)
	}
	cmd = commands[i]
	all := o.allFlags()
	own := flag.NewFlagSet(cmd.name, flag.ContinueOnError)
	for name := range strings.FieldsSeq("ours dir " + cmd.flags) {
		f := all.Lookup(name)
		own.Var(f.Value, name, f.Usage)
	}
	if err := own.Parse(args[1:]); err != nil {
		return cmd, o, err
	}
	if own.NArg() > 0 || min(o.rounds, o.groups, o.images, o.nodes, o.pushes) < 1 {
		return cmd, o, errors.New("only flags may follow the command, and their numbers must be at least 1")
	}
	return cmd, o, nil
}

func say(format string, args ...any) { fmt.Fprintf(os.Stderr, format+"\n", args...) }

func run(ctx context.Context, args []string) error {
	cmd, o, err := parse(args)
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
	if o.ours == "" {
		o.ours = filepath.Join(dir, "elliptics-registry")
		if err := build(ctx, filepath.Join("..", ".."), o.ours, "./cmd/elliptics-registry"); err != nil {
			return err
		}
	}
	scale := load.FullScale.Times(o.counts)
	scale.Size = int64(o.size)
	return cmd.run(ctx, o, comparison{scale: scale, rounds: o.rounds, dir: dir, say: say})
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

// selectKinds returns the registries that the flags select for comparison. It builds Distribution
// in dir, unless -distribution names an existing program.
func selectKinds(ctx context.Context, o options, dir string) ([]kind, error) {
	which, err := regexp.Compile(o.servers)
	if err != nil {
		return nil, fmt.Errorf("-servers: %w", err)
	}
	other := cmp.Or(o.distribution, filepath.Join(dir, "distribution"))
	fastest, err := inMemory()
	if err != nil {
		return nil, err
	}
	all := []kind{ours("elliptics", o.ours, 1)}
	if o.groups > 1 {
		all = append(all, ours(fmt.Sprintf("elliptics-%d", o.groups), o.ours, o.groups))
	}
	if o.cluster > 1 {
		all = append(all, clustered("member", o.ours, o.cluster, false), clustered("leader", o.ours, o.cluster, true))
	}
	all = append(all, distribution(other), fastest)
	if o.old != "" && o.cluster > 1 {
		all = append(all, clustered("old", o.old, o.cluster, true))
	} else if o.old != "" {
		all = append(all, ours("old", o.old, o.groups))
	}
	all = append(all, o.others...)
	all = slices.DeleteFunc(all, func(k kind) bool {
		hasFormerName := k.name == "member" && which.MatchString("follower")
		return !which.MatchString(k.name) && !hasFormerName
	})
	if len(all) == 0 {
		return nil, fmt.Errorf("-servers: nothing matches %s", o.servers)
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
