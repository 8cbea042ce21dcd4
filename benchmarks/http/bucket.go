package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/benchmarks/http/load"
)

// buckets holds the benchmarks that use an S3 bucket: those of the continuous backup and of layer
// eviction. Each run writes under a new prefix of the bucket, and does not delete its objects.
type buckets struct {
	comparison
	ours, distribution string // the paths of this project's registry and of CNCF Distribution

	name, endpoint string // the bucket's name, and the URL of the proxy in front of the bucket
	proxy          *bucketProxy
}

// parseBucket parses the flag -bucket, and checks that the environment has credentials.
func parseBucket(address string) (*url.URL, error) {
	u, err := url.Parse(address)
	if err != nil || u.Scheme != "http" || len(u.Path) < 2 {
		return nil, errors.New("-bucket: expected http://HOST:PORT/BUCKET")
	}
	if os.Getenv("AWS_ACCESS_KEY_ID") == "" || os.Getenv("AWS_SECRET_ACCESS_KEY") == "" || os.Getenv("AWS_REGION") == "" {
		return nil, errors.New("-bucket: set AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, and AWS_REGION")
	}
	return u, nil
}

// withBucket gives a command the bucket of the flag -bucket, behind a proxy that counts requests.
func withBucket(run func(context.Context, options, *buckets) error) func(context.Context, options, comparison) error {
	return func(ctx context.Context, o options, c comparison) error {
		u, err := parseBucket(o.bucket)
		if err != nil {
			return err
		}
		b := &buckets{comparison: c, ours: o.ours, distribution: o.distribution, proxy: newBucketProxy(u)}
		proxy, err := serveOn("127.0.0.1:0", b.proxy)
		if err != nil {
			return err
		}
		b.name = strings.Trim(u.Path, "/")
		b.endpoint = "http://" + proxy.Addr
		return errors.Join(run(ctx, o, b), proxy.Close())
	}
}

// buildDistribution builds Distribution with its s3 driver, unless -distribution names a program.
func (b *buckets) buildDistribution(ctx context.Context) error {
	if b.distribution != "" {
		return nil
	}
	b.distribution = filepath.Join(b.dir, "distribution")
	return build(ctx, ".", b.distribution, "-tags=s3", "./distribution")
}

// storage returns the YAML that configures the storage driver and the bucket of this project's
// registry. If prefix is empty, no bucket is configured. A positive value of local sets
// bucket.local, which enables eviction.
func (b *buckets) storage(dir, sync, prefix string, local int64) string {
	storage := fmt.Sprintf("elliptics: {embedded: %s, sync: %s}\n", filepath.Join(dir, "data"), sync)
	if prefix != "" {
		storage += fmt.Sprintf("bucket:\n  url: s3://%s/%s\n  endpoint: %q\n", b.name, prefix, b.endpoint)
	}
	if local > 0 {
		storage += fmt.Sprintf("  local: %d\n", local)
	}
	return storage
}

// start starts this project's registry, with the configuration that the method storage returns for
// the same arguments.
func (b *buckets) start(ctx context.Context, dir, sync, prefix string, local int64) (*server, error) {
	s := &server{}
	return s, s.serve(ctx, setup{dir: dir}, b.storage(dir, sync, prefix, local), nil, b.ours, "serve", "--config")
}

// startDistribution starts Distribution with its s3 driver, and without redirects to the bucket.
func (b *buckets) startDistribution(ctx context.Context, dir, prefix string) (*server, error) {
	storage := fmt.Sprintf("s3: {bucket: %s, rootdirectory: /%s, regionendpoint: %q, forcepathstyle: true, region: %q, accesskey: %q, secretkey: %q}\n"+
		"  redirect: {disable: true}\n  cache: {blobdescriptor: inmemory}\n",
		b.name, prefix, b.endpoint, os.Getenv("AWS_REGION"), os.Getenv("AWS_ACCESS_KEY_ID"), os.Getenv("AWS_SECRET_ACCESS_KEY"))
	s := &server{}
	return s, s.serve(ctx, setup{dir: dir}, storage, []string{"OTEL_TRACES_EXPORTER=none", "AWS_EC2_METADATA_DISABLED=true"}, b.distribution, "serve")
}

// command runs this project's registry program with the given arguments, and returns the CPU time
// and the peak RSS of that process.
func (b *buckets) command(ctx context.Context, args ...string) (used counters, err error) {
	cmd := exec.CommandContext(ctx, b.ours, args...)
	cmd.Env = append(os.Environ(), "AWS_ENDPOINT_URL="+b.endpoint)
	if text, err := cmd.CombinedOutput(); err != nil {
		return used, fmt.Errorf("%s: %w\n%s", cmd, err, text)
	}
	used.cpu = (cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()).Seconds()
	used.peak = cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss << 10
	return used, nil
}

func (b *buckets) sync(ctx context.Context, dir string) error {
	_, err := b.command(ctx, "bucket", "sync", "--config", filepath.Join(dir, "config.yml"))
	return err
}

// inParallel calls f for the numbers below n, eight at a time.
func inParallel(ctx context.Context, n int, f func(ctx context.Context, i int) error) error {
	return concurrently(ctx, n, 8, f)
}

// concurrently calls f for the numbers below n, with at most limit calls at a time.
func concurrently(ctx context.Context, n, limit int, f func(ctx context.Context, i int) error) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(limit)
	for i := 0; i < n && ctx.Err() == nil; i++ {
		g.Go(func() error { return f(ctx, i) })
	}
	return g.Wait()
}

func (b *buckets) printSpeeds(ctx context.Context, out io.Writer) error {
	var dir string
	kinds := []kind{{"elliptics", func(ctx context.Context, with setup) (*server, error) {
		dir = with.dir
		return b.start(ctx, dir, "always", unique(), 0)
	}}, {"s3", func(ctx context.Context, with setup) (*server, error) {
		return b.startDistribution(ctx, with.dir, unique())
	}}}
	large, small := load.NewImage("large", 1, b.scale.Size), make([]*load.Image, b.scale.Images)
	for i := range small {
		small[i] = load.NewImage(fmt.Sprint("small", i), 3, b.scale.Layer)
	}
	printHead(out, "seconds", []string{"acknowledged", "also synced", "registry:3"})
	for _, images := range [][]*load.Image{small, {large}} {
		var acknowledged [2][]float64
		var synced []float64
		for round, i := range interleave(0, b.rounds, len(kinds)) {
			b.say("%d images, round %d, %s", len(images), round+1, kinds[i].name)
			err := withServer(ctx, kinds[i], setup{dir: b.dir}, func(s *server) error {
				client := load.NewClient(s.url)
				defer client.Close()
				began := time.Now()
				err := inParallel(ctx, len(images), func(ctx context.Context, n int) error {
					return client.PushImage(ctx, "bench/app", fmt.Sprint(n), images[n])
				})
				acknowledged[i] = append(acknowledged[i], time.Since(began).Seconds())
				if err == nil && i == 0 {
					err = b.sync(ctx, dir)
					synced = append(synced, time.Since(began).Seconds())
				}
				return err
			})
			if err != nil {
				return fmt.Errorf("%s: %w", kinds[i].name, err)
			}
		}
		title := fmt.Sprintf("%d images with %d layers of %d KiB", len(images), len(images[0].Layers), images[0].Layers[0].Size>>10)
		printRow(out, []string{title, number(median(acknowledged[0])), number(median(synced)), number(median(acknowledged[1]))})
	}
	return nil
}
