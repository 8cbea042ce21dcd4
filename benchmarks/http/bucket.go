package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"golang.org/x/sync/errgroup"
)

// buckets holds the benchmarks that use an S3 bucket: those of the continuous backup and of layer
// eviction. Each run writes under a new prefix of the bucket, and does not delete its objects.
type buckets struct {
	comparison
	ours string // the path of this project's registry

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
		b := &buckets{comparison: c, ours: o.ours, proxy: newBucketProxy(u)}
		proxy, err := serveOn("127.0.0.1:0", b.proxy)
		if err != nil {
			return err
		}
		b.name = strings.Trim(u.Path, "/")
		b.endpoint = "http://" + proxy.Addr
		return errors.Join(run(ctx, o, b), proxy.Close())
	}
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
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(8)
	for i := 0; i < n && ctx.Err() == nil; i++ {
		g.Go(func() error { return f(ctx, i) })
	}
	return g.Wait()
}
