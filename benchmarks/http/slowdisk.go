package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"
)

const (
	slowDiskRows  = "^(one-.*|push-small|head)$"
	slowDiskQuota = "policy: {quotas: [{name: bench, prefix: bench, bytes: " + roomyQuota + "}]}\n"
)

// runSlowDisk compares the registries on a disk whose syncs take as long as those of a network
// disk. This project's registry also enforces a quota.
func runSlowDisk(ctx context.Context, o options, c comparison) (err error) {
	mountpoint := filepath.Join(c.dir, "mount")
	unmount, err := mountSlowDisk(ctx, c.dir, mountpoint, o.sync)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, unmount()) }()
	c.dir = mountpoint
	for i, k := range c.kinds {
		c.kinds[i].start = func(ctx context.Context, with setup) (*server, error) {
			with.rules = slowDiskQuota
			return k.start(ctx, with)
		}
	}
	o.rows = cmp.Or(o.rows, slowDiskRows)
	return runComparison(ctx, o, c)
}

// mountSlowDisk mounts tools/faultfs, which keeps its files in dir, and delays each sync.
func mountSlowDisk(ctx context.Context, dir, mountpoint string, delay time.Duration) (unmount func() error, err error) {
	program := filepath.Join(dir, "faultfs")
	if err := errors.Join(os.Mkdir(mountpoint, 0o700), build(ctx, "../../tools/faultfs", program, ".")); err != nil {
		return nil, err
	}
	// Without the cache, each part of a path costs a round trip, which is unfair to the registries
	// that keep their data in deep directories.
	cmd := exec.Command(program, "-cache", "1m", dir, mountpoint)
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Ctrl-C would leave a broken mount.
	commands, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	answers, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	unmount = func() error { return errors.Join(commands.Close(), cmd.Wait()) }
	fmt.Fprintf(commands, `fault {"Ops": "sync", "Delay": %d}`+"\n", delay)
	if _, err := fmt.Fscanf(answers, "mounted\nok\n"); err != nil {
		return nil, fmt.Errorf("cannot mount faultfs, which needs root and /dev/fuse: %w", cmp.Or(unmount(), err))
	}
	return unmount, nil
}
