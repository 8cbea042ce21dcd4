package consensus

import (
	"crypto/sha512"
	"fmt"
	"slices"
	"testing"

	"github.com/anishathalye/porcupine"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// steps is the number of random events in one run of the simulation.
const steps = 20000

var keys = []Key{{1}, {2}, {3, 1}, {250}}

// kind is the type of a client's request.
type kind int

const (
	reads kind = iota
	writes
	writesNewer
	swaps
	appends
	removes
)

type input struct {
	kind      kind
	key       Key
	timestamp uint64
	data      string
	old       string // the value that a swap expects; "" means that the record must not exist
}

type output struct {
	unknown bool
	outcome Outcome
	found   bool
	data    string
}

func (w *world) input(s *server) input {
	in := input{kind: kind(w.rng.IntN(6)), key: keys[w.rng.IntN(len(keys))], timestamp: w.rng.Uint64N(1000), data: fmt.Sprint(w.now, ";")}
	if in.kind == swaps {
		in.old = w.read(s, in.key).data
	}
	return in
}

func (in input) change() Change {
	c := Change{Key: in.key, Timestamp: in.timestamp, Data: []byte(in.data)}
	switch in.kind {
	case writesNewer:
		c.IfNotNewer = true
	case swaps:
		c.IfSum = new([64]byte)
		if in.old != "" {
			*c.IfSum = sha512.Sum512([]byte(in.old))
		}
	case appends:
		c.Append = true
	case removes:
		c = Change{Key: in.key, Remove: true}
	}
	return c
}

// value is a record as clients see it.
type value struct {
	found     bool
	timestamp uint64
	data      string
}

// do is the sequential specification of a record.
func (v value) do(in input) (value, Outcome) {
	next := value{true, in.timestamp, in.data}
	switch {
	case in.kind == removes && !v.found:
		return v, Missing
	case in.kind == removes:
		return value{}, Done
	case in.kind == writesNewer && v.found && v.timestamp > in.timestamp, in.kind == swaps && v.found && v.data != in.old:
		return v, Refused
	case in.kind == appends:
		next.data = v.data + in.data
	}
	return next, Done
}

var model = porcupine.Model{
	Partition: func(history []porcupine.Operation) (parts [][]porcupine.Operation) {
		for _, k := range keys {
			parts = append(parts, slices.DeleteFunc(slices.Clone(history), func(o porcupine.Operation) bool { return o.Input.(input).key != k }))
		}
		return parts
	},
	Init: func() any { return value{} },
	Step: func(state, in, out any) (bool, any) {
		v, i, o := state.(value), in.(input), out.(output)
		if i.kind == reads {
			return o.found == v.found && o.data == v.data, v
		}
		next, outcome := v.do(i)
		return o.unknown || o.outcome == outcome, next
	},
}

// run simulates a group under crashes, partitions, and disk failures, but without disk rollbacks.
// It returns a description of the violated guarantee, or "" if there is none.
func run(t *testing.T, seed uint64, plant string) (*world, string) {
	w := newWorld(t, seed, plant, false)
	for range steps {
		if w.step(); w.violation != "" {
			break
		}
	}
	if !w.settle() {
		return w, "the members do not converge"
	}
	return w, w.check()
}

// Each key is a linearizable register despite crashes, partitions, failing disks, and membership
// changes.
func TestSimulation(t *testing.T) {
	longtest.SkipConcurrent(t)
	racetest.SkipSequential(t)
	total := map[string]int{}
	for seed := range seedtest.Range(t, 0, 40) {
		w, violation := run(t, seed, "")
		require.Empty(t, violation)
		for name, n := range map[string]int{
			"answers": w.answers, "session reads": w.sessionReads, "crashes": w.crashes, "voter changes": w.voterChanges,
			"snapshots": w.snapshots, "incremental parts": w.incremental, "noticed crashes": w.noticedCrashes, "false alarms": w.falseAlarms,
		} {
			total[name] += n
		}
	}
	t.Log(total)
	if seedtest.IsDefault() {
		for name, n := range total {
			require.Positive(t, n, name)
		}
	}
}
