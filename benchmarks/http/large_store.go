package main

import (
	"bytes"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/benchmarks/http/load"
)

const (
	largeTeams        = 10 // Each team has a quota.
	largeRepositories = 100
	// fillPortion is the number of images after which a fill saves its progress.
	fillPortion = 100_000
)

// nightlyBuild returns the nth image of the large registry.
func nightlyBuild(n int64) load.Build {
	tag := fmt.Sprint("nightly-", n)
	return load.Build{Image: load.NewTinyImage(tag), Tag: tag, Repository: fmt.Sprintf("team%d/app-%d", n%largeTeams, n%largeRepositories)}
}

func (r *large) config() string { return filepath.Join(r.home, "config.yml") }

// sections returns the configuration of the storage driver, followed by the rules.
func (r *large) sections() string {
	var quotas strings.Builder
	for team := range largeTeams {
		fmt.Fprintf(&quotas, "    - {name: team%d, prefix: team%[1]d, bytes: 50GiB}\n", team)
	}
	return fmt.Sprintf(`elliptics: {embedded: %q}
auth: {htpasswd: {realm: benchmark, path: %q}}
policy:
  access: [{name: teams, repositories: ["**"], pull: [users], push: [users], delete: [users]}]
  immutable: [{name: releases, repositories: ["**"], tags: ["v[0-9]*"]}]
  retention:
    - {name: nightly builds, repositories: ["**"], tags: ["nightly-*"], newest: 10, pulled: 30d}
    - {name: overwritten images, repositories: ["**"], untagged: 30d}
  quotas:
%s`, filepath.Join(r.home, "data"), r.users(), &quotas)
}

func (r *large) users() string { return filepath.Join(r.store, "htpasswd") }

// fill generates the store and the bucket, and lets the registry write its first snapshot. It
// continues where an earlier run has ended.
func (r *large) fill(ctx context.Context) error {
	progress := filepath.Join(r.home, "progress")
	text, err := os.ReadFile(progress)
	stored := 0
	if err == nil {
		stored, err = strconv.Atoi(string(text))
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for stored < r.images {
		say("filling: %d images", stored)
		end := min(stored+fillPortion, r.images)
		if err := r.loadImages(ctx, stored, end); err != nil {
			return err
		}
		stored = end
		if err := os.WriteFile(progress, []byte(strconv.Itoa(stored)), 0o600); err != nil {
			return err
		}
	}
	marker := filepath.Join(r.home, "backed-up")
	if _, err := os.Stat(marker); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	say("waiting for the first backup")
	if err := r.withRegistry(ctx, (*large).awaitBackup); err != nil {
		return err
	}
	return os.WriteFile(marker, nil, 0o600)
}

// loadImages passes the images from first to end-1 to the fixture. Like a recovery, it goes through
// the repositories in turn.
func (r *large) loadImages(ctx context.Context, first, end int) error {
	type image struct {
		Repository, Tag string
		Manifest        []byte
		Blobs           [][]byte
	}
	var input bytes.Buffer
	encoder := gob.NewEncoder(&input)
	for repository := range largeRepositories {
		for n := first + repository; n < end; n += largeRepositories {
			b := nightlyBuild(int64(n))
			blobs := [][]byte{b.Config.Bytes(), b.Layers[0].Bytes()}
			if err := encoder.Encode(image{b.Repository, b.Tag, b.Manifest.Bytes(), blobs}); err != nil {
				return err
			}
		}
	}
	config := setup{}.configuration("127.0.0.1:0", r.sections())
	err := errors.Join(os.MkdirAll(r.home, 0o700), writeUsers(r.users(), load.User), os.WriteFile(r.config(), config, 0o600))
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, r.fixture, filepath.Join(r.home, "bucket"), "fill", r.config())
	cmd.Stdin = &input
	if text, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", cmd, err, text)
	}
	return nil
}

// withRegistry calls use while the bucket, its slow proxy, and the registry run.
func (r *large) withRegistry(ctx context.Context, use func(*large, context.Context) error) (err error) {
	ctx, cancel := context.WithTimeout(ctx, recoveryTimeout+r.period)
	defer cancel()
	bucket, addr, err := r.startBucket(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, bucket.stop()) }()
	r.proxy = newBucketProxy(&url.URL{Scheme: "http", Host: addr})
	proxy, err := serveOn("127.0.0.1:0", r.proxy)
	if err != nil {
		return err
	}
	defer func() { _ = proxy.Close() }()
	start := func() (*server, error) { return r.startRegistry(ctx, proxy.Addr) }
	return session(start, func(s *server, c *load.Client) error {
		c.LogIn()
		r.server = s
		r.client = c
		r.next.Store(time.Now().UnixMicro()) // Every run pushes new images.
		return use(r, ctx)
	})
}

func (r *large) startBucket(ctx context.Context) (p *process, addr string, err error) {
	if addr, err = freeAddress(); err != nil {
		return nil, "", err
	}
	if p, err = startProcess(r.home, "bucket", nil, r.fixture, filepath.Join(r.home, "bucket"), "serve", addr); err != nil {
		return nil, "", err
	}
	for {
		if conn, err := net.Dial("tcp", addr); err == nil {
			return p, addr, conn.Close()
		}
		select {
		case <-p.ended:
			return nil, "", fmt.Errorf("%s exited:\n%s", p.cmd, p.tail())
		case <-ctx.Done():
			return nil, "", errors.Join(ctx.Err(), p.stop())
		case <-time.After(20 * time.Millisecond):
		}
	}
}

func (r *large) startRegistry(ctx context.Context, bucketAddr string) (*server, error) {
	credentials := filepath.Join(r.home, "credentials")
	if err := os.WriteFile(credentials, []byte("[default]\naws_access_key_id = any\naws_secret_access_key = any\n"), 0o600); err != nil {
		return nil, err
	}
	const bucket = "bucket: {url: 's3://images', endpoint: 'http://%s', region: us-east-1, credentials: %q, restore: true}\n"
	sections := r.sections() + fmt.Sprintf(bucket, bucketAddr, credentials)
	command := []string{r.ours, "serve", "--config"}
	if r.cgroup != "" {
		// The process must join the group before the registry reads its memory limit.
		command = append([]string{"sh", "-c", `echo $$ >"$0/cgroup.procs" && exec "$@"`, r.cgroup}, command...)
	}
	s := &server{program: r.ours, startTimeout: recoveryTimeout}
	r.started = time.Now()
	return s, s.serve(ctx, setup{dir: r.home}, sections, nil, command[0], command[1:]...)
}
