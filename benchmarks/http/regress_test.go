package main

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/benchmarks/http/load"
)

func TestSlower(t *testing.T) {
	row := load.Row{Key: "a"}
	c := changes{comparison: comparison{kinds: []kind{{name: "old"}, {name: "new"}}}}
	of := func(server string, cpu float64, rates ...float64) measurement {
		m := measurement{Row: "a", Server: server}
		for _, r := range rates {
			m.Samples = append(m.Samples, sample{Result: load.Result{Rate: r, Ops: 1}, CPU: cpu})
		}
		return m
	}
	for _, test := range []struct {
		what     string
		old, now measurement
		slower   bool
	}{
		{"the same", of("old", 1, 10, 11, 12), of("new", 1, 10, 11, 12), false},
		{"faster", of("old", 1, 10, 11, 12), of("new", 1, 20, 21, 22), false},
		{"one good round", of("old", 1, 10, 11, 12), of("new", 1, 5, 5, 11), false},
		{"always slower", of("old", 1, 10, 11, 12), of("new", 1, 7, 8, 9), true},
		{"a little slower", of("old", 1, 100, 101, 102), of("new", 1, 97, 98, 99), false},
		{"more CPU time", of("old", 1, 10, 11, 12), of("new", 1.5, 10, 11, 12), true},
		{"too little CPU time to tell", of("old", 0.01, 10, 11, 12), of("new", 0.02, 10, 11, 12), false},
		{"fails now", of("old", 1, 10, 11, 12), measurement{Row: "a", Server: "new", Samples: []sample{{Error: "HTTP 500"}}}, true},
		{"failed before", measurement{Row: "a", Server: "old", Samples: []sample{{Error: "HTTP 500"}}}, of("new", 1, 10), false},
	} {
		others := measurement{Row: "b", Server: "new"}
		require.Equal(t, test.slower, c.slower(row, []measurement{test.old, test.now, others}), test.what)
	}
	require.NoError(t, errSlower(nil))
	require.EqualError(t, errSlower([]load.Row{{Key: "a"}, {Key: "b"}}), "slower than the old program: a, b")
}

// A round starts only if there is time for it, and too few rounds are an error.
func TestChangesEndInTime(t *testing.T) {
	k, err := inMemory()
	require.NoError(t, err)
	old, now := k, k
	old.name, now.name = "old", "new"
	rows, err := selectRows("^tags$")
	require.NoError(t, err)
	c := changes{comparison: comparison{kinds: []kind{old, now}, rows: rows, scale: tiny, dir: t.TempDir(), say: t.Logf}, limit: time.Nanosecond}
	all, _, err := c.run(t.Context())
	require.ErrorContains(t, err, "only 1 of 3 rounds")
	require.Len(t, all, 2)
}
