package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/benchmarks/http/load"
)

// changes is the regression benchmark. It finds the rows in which a new build of the program is
// slower than an old build.
type changes struct {
	comparison               // compares two registries: the old program and the new program
	limit      time.Duration // the time for all rounds; a round starts only if it is expected to end in time
}

const (
	// minRounds is the minimum number of rounds for every benchmark; -rounds can raise it. A
	// benchmark in which the new program then seems slower gets further rounds, until the slowdown
	// disappears or changes.limit is reached.
	minRounds = 3
	// slack is the factor by which the new program may be slower in a row without being reported.
	slack = 1.1
	// minCPU is a threshold in seconds. CPU times below it are not compared, because the 10 ms
	// resolution of /proc makes them too imprecise.
	minCPU = 0.2
)

// run returns all samples, and the rows that have become slower.
func (c *changes) run(ctx context.Context) (all []measurement, slow []load.Row, err error) {
	began, slow := time.Now(), c.rows
	isFastEnough := func(r load.Row) bool { return !c.slower(r, all) }
	for round := 0; len(slow) > 0; round++ {
		one := c.comparison
		one.rows = slow
		one.first = round
		one.rounds = 1
		if took := time.Since(began); round > 0 && took+took/time.Duration(round) > c.limit {
			if round < minRounds {
				return all, nil, fmt.Errorf("only %d of %d rounds finished in %v: the machine is too busy, or -size and -counts are too large", round, minRounds, c.limit)
			}
			break
		}
		got, err := one.run(ctx)
		if err != nil {
			return all, nil, err
		}
		for _, m := range got {
			i := slices.IndexFunc(all, func(a measurement) bool { return a.Row == m.Row && a.Server == m.Server })
			if i < 0 {
				all = append(all, m)
				continue
			}
			all[i].Samples = append(all[i].Samples, m.Samples...)
		}
		if round+1 >= max(minRounds, c.rounds) {
			slow = slices.DeleteFunc(slices.Clone(slow), isFastEnough)
		}
	}
	// The time limit may have ended the rounds before any row was judged.
	return all, slices.DeleteFunc(slices.Clone(slow), isFastEnough), nil
}

// slower reports whether a row has regressed, in speed or in CPU time. Two conditions must hold:
// the best round of the new program is worse than the worst round of the old program, and the
// medians differ by more than the factor slack.
func (c *changes) slower(row load.Row, all []measurement) bool {
	var old, now measurement
	for _, m := range all {
		switch {
		case m.Row != row.Key:
		case m.Server == c.kinds[0].name:
			old = m
		default:
			now = m
		}
	}
	worse := func(cost func(sample) float64) bool {
		before, after := old.values(cost), now.values(cost)
		return len(before) > 0 && (len(after) == 0 || slices.Min(after) > slices.Max(before) && median(after) > slack*median(before))
	}
	return worse(func(s sample) float64 { return 1 / s.Rate }) ||
		median(old.values(func(s sample) float64 { return s.CPU })) >= minCPU && worse(cpu)
}

// errSlower names the rows that have become slower.
func errSlower(rows []load.Row) error {
	if len(rows) == 0 {
		return nil
	}
	var keys []string
	for _, r := range rows {
		keys = append(keys, r.Key)
	}
	return errors.New("slower than the old program: " + strings.Join(keys, ", "))
}
