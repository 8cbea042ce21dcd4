package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/benchmarks/http/load"
)

// growth compares a nearly empty registry with a registry that has been filled with many objects.
type growth struct {
	comparison
	fill load.Fill
	// store is the directory in which the filled registry is kept for later runs. If this field is
	// empty, the registry is not kept.
	store string
}

// parseFill parses "tags=100000,repositories=100000,blobs=1000000".
func parseFill(text string) (f load.Fill, err error) {
	for _, part := range strings.Split(text, ",") {
		name, value, _ := strings.Cut(part, "=")
		n, err := strconv.Atoi(value)
		if err != nil || n < 0 {
			return f, fmt.Errorf("-fill: %q is not of the form NAME=NUMBER", part)
		}
		switch name {
		case "tags":
			f.Tags = n
		case "repositories":
			f.Repositories = n
		case "blobs":
			f.Blobs = n
		default:
			return f, fmt.Errorf("-fill: unknown name %q; expected tags, repositories or blobs", name)
		}
	}
	return f, nil
}

// run starts two registries, fills the second one, and then measures the rows on both in turn. It
// does not restart the registries between rows, because filling takes too long.
func (g *growth) run(ctx context.Context) ([]measurement, error) {
	small, big := g.kinds[0], g.kinds[1]
	dirs := [2]string{filepath.Join(g.dir, "small"), filepath.Join(g.dir, "grown")}
	if g.store != "" {
		dirs[1] = g.store
	}
	var servers [2]*server
	for i, k := range []kind{small, big} {
		if err := os.MkdirAll(dirs[i], 0o700); err != nil {
			return nil, err
		}
		s, err := k.start(ctx, setup{dir: dirs[i]})
		if err != nil {
			return nil, fmt.Errorf("%s: %w", k.name, err)
		}
		defer func() {
			if err := s.stop(); err != nil {
				g.say("%v", err)
			}
		}()
		servers[i] = s
	}
	if err := g.fillAll(ctx, servers, filepath.Join(dirs[1], "filled.json")); err != nil {
		return nil, err
	}
	for i, s := range servers {
		c, err := s.counters()
		if err != nil {
			return nil, err
		}
		g.say("%s: %d MiB resident before the rows", g.kinds[i].name, c.resident>>20)
	}
	return g.rowsOnBoth(ctx, servers)
}

// fillAll creates a repository with a few tags in the small registry, servers[0], and fills the
// large registry, servers[1], to the requested size. note is the path of a file that records the
// progress, so that an interrupted run can continue.
func (g *growth) fillAll(ctx context.Context, servers [2]*server, note string) error {
	const few = 100
	c := load.NewClient(servers[0].url)
	defer c.Close()
	if err := (load.Fill{Tags: few}).Run(ctx, c, load.Fill{}, nil); err != nil {
		return err
	}
	var has load.Fill
	if b, err := os.ReadFile(note); err == nil {
		if err := json.Unmarshal(b, &has); err != nil {
			return fmt.Errorf("%s: %w", note, err)
		}
	}
	began := time.Now()
	big := load.NewClient(servers[1].url)
	defer big.Close()
	var noted error
	err := g.fill.Run(ctx, big, has, func(what string, done int) {
		g.say("filling: %d %s after %v", done, what, time.Since(began).Round(time.Second))
		// Filling takes long, so record the progress. An interrupted run then continues from here.
		has = has.Union(load.FillOf(what, done))
		if b, err := json.Marshal(has); err == nil && len(servers[1].processes) > 0 {
			noted = os.WriteFile(note, append(b, '\n'), 0o600)
		}
	})
	return errors.Join(err, noted)
}

func (g *growth) rowsOnBoth(ctx context.Context, servers [2]*server) ([]measurement, error) {
	g.rows = slices.DeleteFunc(g.rows, func(r load.Row) bool { return !r.Grown })
	var all []measurement
	for _, row := range g.rows {
		of := make([]measurement, len(servers))
		for round, i := range interleave(0, g.rounds, len(servers)) {
			g.say("%s, round %d, %s", row.Key, round+1, g.kinds[i].name)
			s, err := g.measureRow(ctx, servers[i], row, load.FilledRepository)
			if err != nil {
				return all, err
			}
			of[i].Row, of[i].Server = row.Key, g.kinds[i].name
			of[i].Samples = append(of[i].Samples, s)
		}
		all = append(all, of...)
	}
	return all, nil
}
