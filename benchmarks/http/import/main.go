// Command import measures how long it takes to copy many images from CNCF Distribution into a
// running elliptics-registry. It compares three tools: "elliptics-registry import", regsync, and
// "skopeo sync". The tools take turns over several rounds. Each run starts with an empty target
// registry, and ends by pulling and verifying every image. The result is a Markdown table on
// standard output.
//
//	programs=$(mktemp -d)
//	go build -o $programs/ ./cmd/elliptics-registry
//	go -C benchmarks/http build -o $programs/ ./distribution
//	go -C tools build -o $programs/ github.com/regclient/regclient/cmd/regsync
//	PATH=$programs:$PATH go -C benchmarks/http run ./import
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/benchmarks/http/load"
)

var (
	images       = flag.Int("images", 1000, "`number` of images, each with three layers of its own")
	repositories = flag.Int("repositories", 20, "`number` of repositories")
	layerSize    = flag.Int64("layer", 32<<10, "size of a layer in `bytes`")
	rounds       = flag.Int("rounds", 3, "rounds of each tool; the median counts")
	only         = flag.String("tools", "", "only tools whose name matches this `regexp`")
	parent       = flag.String("dir", ".", "`directory` on the disk to measure")
)

// tool is a program that copies images.
type tool struct {
	name string
	// command returns the tool's command line. The function may write files to the target's
	// directory.
	command func(source, target *registry) ([]string, error)
}

var tools = []tool{
	{"import", func(source, target *registry) ([]string, error) {
		return []string{"elliptics-registry", "import", "--data", target.data(), "http://" + source.addr}, nil
	}},
	{"regsync", func(source, target *registry) ([]string, error) { // regsync is configured to copy referrers, as "import" does.
		config := fmt.Sprintf("version: 1\ncreds: [{registry: %[1]q, tls: disabled, reqConcurrent: 32}, {registry: %[2]q, tls: disabled, reqConcurrent: 32}]\n"+
			"defaults: {parallel: 4, referrers: true, skipDockerConfig: true}\nsync:\n", source.addr, target.addr)
		for i := range *repositories { // regsync works in parallel only across separate entries.
			config += fmt.Sprintf("- {type: repository, source: %q, target: %q}\n", source.addr+"/"+repository(i), target.addr+"/"+repository(i))
		}
		file := filepath.Join(target.dir, "regsync.yml")
		return []string{"regsync", "-v", "error", "-c", file, "once"}, os.WriteFile(file, []byte(config), 0o600)
	}},
	{"skopeo sync", func(source, target *registry) ([]string, error) { // skopeo cannot copy referrers.
		config := fmt.Sprintf("%q:\n  tls-verify: false\n  images:\n", source.addr)
		for i := range *repositories {
			config += "    " + repository(i) + ": []\n"
		}
		file := filepath.Join(target.dir, "skopeo.yml")
		return []string{
			"skopeo", "sync", "--insecure-policy", "--all", "--preserve-digests", "--dest-tls-verify=false", "--src-no-creds", "--dest-no-creds",
			"--src", "yaml", "--dest", "docker", file, target.addr,
		}, os.WriteFile(file, []byte(config), 0o600)
	}},
}

func repository(image int) string { return fmt.Sprint("app", image%*repositories) }

func main() {
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "import:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	selected, err := regexp.Compile(*only)
	if err != nil || *rounds < 1 || *repositories < 1 || *images < *repositories {
		return errors.Join(err, errors.New("expected a valid -tools, at least one round, and at least one image for each repository"))
	}
	tools := slices.DeleteFunc(tools, func(t tool) bool { return !selected.MatchString(t.name) })
	source, err := start(ctx, func(r *registry) ([]string, error) {
		file := filepath.Join(r.dir, "config.yml")
		const config = "version: 0.1\nlog: {level: error, accesslog: {disabled: true}}\nhttp: {addr: %q}\nstorage: {filesystem: {rootdirectory: %q}, cache: {blobdescriptor: inmemory}}\n"
		// A higher GOGC reduces the CPU time of the source, which shares the machine.
		return []string{"env", "GOGC=800", "distribution", "serve", file}, os.WriteFile(file, fmt.Appendf(nil, config, r.addr, r.data()), 0o600)
	})
	if err != nil {
		return err
	}
	defer source.stop()
	if err := eachImage(ctx, source.client.PushImage); err != nil {
		return err
	}
	samples := make([][]sample, len(tools))
	for round := range *rounds {
		for i := range tools {
			i = (i + round) % len(tools)
			s, err := measure(ctx, tools[i], source)
			if err != nil {
				return fmt.Errorf("%s: %w", tools[i].name, err)
			}
			fmt.Fprintf(os.Stderr, "%s: %.1f s, %d MiB, registry %d MiB\n", tools[i].name, s.seconds, s.toolPeak>>20, s.registryPeak>>20)
			samples[i] = append(samples[i], s)
		}
	}
	fmt.Println("| tool | seconds | range | peak memory of the tool | of the registry |\n| --- | --- | --- | --- | --- |")
	for i, all := range samples {
		var seconds []float64
		var toolPeak, registryPeak int64
		for _, s := range all {
			seconds = append(seconds, s.seconds)
			toolPeak = max(toolPeak, s.toolPeak)
			registryPeak = max(registryPeak, s.registryPeak)
		}
		slices.Sort(seconds)
		fmt.Printf("| %s | %.1f | %.1f to %.1f | %d MiB | %d MiB |\n",
			tools[i].name, seconds[len(seconds)/2], seconds[0], seconds[len(seconds)-1], toolPeak>>20, registryPeak>>20)
	}
	return nil
}

// sample is the result of one run of a copy tool. toolPeak and registryPeak are the peak RSS of the
// tool and of the target registry, in bytes.
type sample struct {
	seconds                float64
	toolPeak, registryPeak int64
}

func measure(ctx context.Context, t tool, source *registry) (s sample, err error) {
	target, err := start(ctx, func(r *registry) ([]string, error) {
		return []string{"elliptics-registry", "serve", "--data", r.data(), "--listen", r.addr}, nil
	})
	if err != nil {
		return s, err
	}
	defer func() { s.registryPeak = target.stop() }()
	args, err := t.command(source, target)
	if err != nil {
		return s, err
	}
	cmd, began := target.command(ctx, args), time.Now()
	if out, err := cmd.CombinedOutput(); err != nil {
		return s, fmt.Errorf("%w\n%s", err, out[max(0, len(out)-2000):])
	}
	s.seconds, s.toolPeak = time.Since(began).Seconds(), peak(cmd)
	return s, eachImage(ctx, target.client.PullImage)
}

func peak(cmd *exec.Cmd) int64 {
	usage, ok := cmd.ProcessState.SysUsage().(*syscall.Rusage)
	if !ok {
		return 0
	}
	return usage.Maxrss << 10 // Linux counts KiB.
}

func eachImage(ctx context.Context, f func(ctx context.Context, repository, tag string, image *load.Image) error) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(8)
	for i := range *images {
		g.Go(func() error {
			return f(ctx, repository(i), fmt.Sprint("v", i), load.NewImage(fmt.Sprint(i), 3, *layerSize))
		})
	}
	return g.Wait()
}

// registry is a server process with a temporary directory.
type registry struct {
	addr, dir string
	client    *load.Client
	cmd       *exec.Cmd
}

func (r *registry) data() string { return filepath.Join(r.dir, "data") }

// command returns an exec.Cmd for args, with an environment that hides the user's logins and
// caches.
func (r *registry) command(ctx context.Context, args []string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Env = []string{"HOME=" + r.dir, "PATH=" + os.Getenv("PATH"), "OTEL_TRACES_EXPORTER=none"}
	return cmd
}

// start starts a registry process, and waits until it responds. It calls configure to get the
// process's command line.
func start(ctx context.Context, configure func(*registry) ([]string, error)) (_ *registry, err error) {
	listener, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	r := &registry{addr: listener.Addr().String(), client: load.NewClient("http://" + listener.Addr().String())}
	if err := listener.Close(); err != nil {
		return nil, err
	}
	if r.dir, err = os.MkdirTemp(*parent, "benchmark-"); err != nil {
		return nil, err
	}
	args, err := configure(r)
	if err == nil {
		r.cmd = r.command(ctx, args)
		err = r.cmd.Start()
	}
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(r.dir))
	}
	for deadline := time.Now().Add(30 * time.Second); ctx.Err() == nil && time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
		if _, err = r.client.HasBlob(ctx, "none", load.NewBlob("none", 1)); err == nil {
			return r, nil
		}
	}
	r.stop()
	return nil, fmt.Errorf("%s does not respond: %w", strings.Join(args, " "), errors.Join(err, ctx.Err()))
}

// stop kills the registry, removes its files, and returns its peak memory in bytes.
func (r *registry) stop() int64 {
	r.client.Close()
	_ = r.cmd.Process.Kill()
	_ = r.cmd.Wait() // The error only reports the kill signal.
	_ = os.RemoveAll(r.dir)
	return peak(r.cmd)
}
