package main

import (
	"context"
	"encoding/json"
	"errors"
	"os"
)

// command is one benchmark.
type command struct {
	name, summary string
	flags         string // the names of the flags that it takes, besides -ours and -dir
	// run gets a comparison without registries and rows.
	run func(ctx context.Context, o options, c comparison) error
}

const (
	rivalFlags = " distribution zot url servers groups"
	tableFlags = " rows rounds size counts json"
)

var commands = []command{
	{"compare", "throughput, beside other registries", "cluster old reuse tls" + rivalFlags + tableFlags, withRivals(runComparison)},
	{"drivers", "Distribution with this project's driver, beside its drivers filesystem and s3", "distribution driver minio servers groups requests distance reuse" + tableFlags, runDrivers},
	{"regress", "fails if any row is slower than with the -old program", "old limit groups cluster reuse" + tableFlags, runRegression},
	{"lived-in", "each operation under all rules, as the registry grows", "sizes teams bucket old rounds counts" + rivalFlags, withRivals(runLivedIn)},
	{"large", "starts, requests, memory, and recovery with very many images", "store images rows fixture cgroup period rounds counts", runLarge},
	{"repository", "commands that work on a whole repository, and changes of teams", "images shape teams cluster groups old rounds rows pulls reuse", runRepository},
	{"cold", "cold layers through a cache behind a slow link", "old rows size rate", runCold},
	{"caches", "what the clients of a cache wait for, beside other caches", "old distribution zot servers rounds", withRivals(runCaches)},
	{"deltas", "a follower on a slow link, with and without deltas", "builds rows size rate", runDeltas},
	{"storm", "small requests while many nodes pull an image", "nodes layer slow nat plain login cache bucket cluster old rounds counts" + rivalFlags, runStorm},
	{"memory", "memory before, during, and after a burst of small images", "images settle bucket old" + rivalFlags, withRivals(runFootprint)},
	{"crowd", "peak memory with pushes that stall or outrun the disk", "pushes settle cluster" + rivalFlags, withRivals(runCrowd)},
	{"failover", "the longest wait when the leader of a cluster gets a signal", "cluster rounds", runFailovers},
	{"recovery", "the recovery from a bucket, and the backup's lag", "bucket images layer period old rounds size", withBucket(runRecovery)},
}

// withRivals adds the registries that the flags select to the comparison of a command.
func withRivals(run func(context.Context, options, comparison) error) func(context.Context, options, comparison) error {
	return func(ctx context.Context, o options, c comparison) (err error) {
		if c.kinds, err = selectKinds(ctx, o, c.dir); err != nil {
			return err
		}
		return run(ctx, o, c)
	}
}

func runComparison(ctx context.Context, o options, c comparison) (err error) {
	if c.rows, err = selectRows(o.rows); err != nil {
		return err
	}
	if o.tls {
		if c.cert, err = newCertificate(c.dir); err != nil {
			return err
		}
	}
	if o.reuse {
		defer c.reuseServers()()
	}
	all, err := c.run(ctx)
	if err != nil {
		return err
	}
	return c.publish(all, "filesystem", o.json)
}

func runRegression(ctx context.Context, o options, c comparison) (err error) {
	if o.old == "" {
		return errors.New("regress needs -old PROGRAM")
	}
	if c.rows, err = selectRows(o.rows); err != nil {
		return err
	}
	c.kinds = []kind{ours("old", o.old, o.groups), ours("new", o.ours, o.groups)}
	if o.cluster > 1 {
		c.kinds = []kind{clustered("old", o.old, o.cluster, false), clustered("new", o.ours, o.cluster, false)}
	}
	if o.reuse {
		defer c.reuseServers()()
	}
	all, slower, err := (&changes{comparison: c, limit: o.limit}).run(ctx)
	if err != nil {
		return err
	}
	return errors.Join(c.publish(all, "old", o.json), errSlower(slower))
}

func runLivedIn(ctx context.Context, o options, c comparison) error {
	return printLivedIn(ctx, o, c, os.Stdout)
}

func runRepository(ctx context.Context, o options, c comparison) error {
	return printRepository(ctx, o, c, os.Stdout)
}

func runStorm(ctx context.Context, o options, c comparison) (err error) {
	if o.bucket != "" {
		return withBucket(runEvictedStorm)(ctx, o, c)
	}
	if c.kinds, err = selectKinds(ctx, o, c.dir); err != nil {
		return err
	}
	return newStorm(c, o).run(ctx, os.Stdout)
}

func runEvictedStorm(ctx context.Context, o options, b *buckets) error {
	return b.printStorm(ctx, o, os.Stdout)
}

func runCrowd(ctx context.Context, o options, c comparison) error {
	return (&crowd{kinds: c.kinds, pushes: o.pushes, duration: o.settle, dir: c.dir}).run(ctx, os.Stdout)
}

func runRecovery(ctx context.Context, o options, b *buckets) error {
	return b.printRecoveries(ctx, o, os.Stdout)
}

// reuseServers keeps each registry running for all rows, until stop is called.
func (c *comparison) reuseServers() (stop func()) {
	kinds, stopAll := reuse(c.kinds, c.dir)
	c.kinds = kinds
	return func() {
		if err := stopAll(); err != nil {
			c.say("%v", err)
		}
	}
}

// publish prints the table, and writes all samples to jsonFile unless that is empty.
func (c *comparison) publish(all []measurement, baseline, jsonFile string) error {
	newTable(names(c.kinds), baseline, c.rows, all).print(os.Stdout)
	if jsonFile == "" {
		return nil
	}
	text, err := json.MarshalIndent(map[string]any{"scale": c.scale, "measurements": all}, "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(jsonFile, append(text, '\n'), 0o644)
}
