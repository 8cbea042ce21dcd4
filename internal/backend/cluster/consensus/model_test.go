package consensus

import (
	"crypto/sha512"
	"flag"
	"fmt"
	"slices"
	"testing"

	"github.com/anishathalye/porcupine"
	"github.com/stretchr/testify/require"
)

var seeds = flag.Uint64("seeds", 40, "number of seeds for each simulation")

// steps is the number of random events in one run of the simulation.
const steps = 20000

var keys = []Key{{1}, {2}, {3, 1}, {250}}

// kind is what a client asks for.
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
	old       string // of swaps: the expected value; "" for none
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

// do is the specification: what a request does to a record.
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

// run returns what is wrong after some steps.
func run(t *testing.T, seed uint64, plant string) (*world, string) {
	w := newWorld(t, seed, plant, false)
	for range steps {
		if w.step(); w.wrong != "" {
			break
		}
	}
	if !w.settle() {
		return w, "the members never agree"
	}
	return w, w.check()
}

// Clients see one register for each key, whatever messages, disks and members do.
func TestMembers(t *testing.T) {
	copies, crashes, answers, unasked, incremental := 0, 0, 0, 0, 0
	for seed := range *seeds {
		w, wrong := run(t, seed, "")
		require.Empty(t, wrong, "seed %d", seed)
		incremental += w.incremental
		copies, crashes, answers, unasked = copies+w.copies, crashes+w.crashes, answers+w.answers, unasked+w.unasked
	}
	t.Logf("%d answers, %d reads in sessions, %d crashes, %d copies", answers, unasked, crashes, copies)
	require.Positive(t, incremental)
	require.Positive(t, copies)
	require.Positive(t, crashes)
	require.Positive(t, answers)
	require.Positive(t, unasked)
}
