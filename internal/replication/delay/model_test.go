package delay

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

const (
	testDelay    = 72 * time.Hour
	testLifetime = 30 * time.Hour
)

// rulesFor returns rules with a minimum lifetime for every other seed.
func rulesFor(seed uint64) Rules {
	return Rules{Delay: testDelay, MinLifetime: time.Duration(seed%2) * testLifetime}
}

// decision is Tag.Next, or a variant with a planted bug.
type decision func(Tag, Observation, Rules) Tag

// world simulates an upstream tag. It judges a decision only by the digest that is served, and by
// its own log of what upstream has shown.
type world struct {
	rand             *rand.Rand
	rules            Rules
	busy             bool // upstream pushes at almost every step
	now              time.Time
	pushed           []digest.Digest
	upstream         digest.Digest // empty while the tag is deleted
	down             bool
	deleted, blocked map[digest.Digest]bool
	refused          map[digest.Digest]bool
	knownDeleted     map[digest.Digest]bool // the deletions that the mirror has had to notice

	log    []Candidate     // each successful comparison; the digest is empty for a deleted tag
	served []digest.Digest // the digests that were served, and not taken back
	moved  int             // the index in log from which candidates count
}

func (w *world) push() {
	w.upstream = digest.FromString(fmt.Sprint(len(w.pushed)))
	w.pushed = append(w.pushed, w.upstream)
}

// change makes something happen upstream or in the mirror's list of blocks.
func (w *world) change() {
	recent := w.pushed[len(w.pushed)-1-w.rand.IntN(min(len(w.pushed), 4))]
	switch n := w.rand.IntN(40); {
	case n < 7, w.busy && n >= 22:
		w.push()
	case n < 10 && !w.deleted[recent] && !w.blocked[recent]:
		w.upstream = recent
	case n < 13 && recent != w.upstream:
		w.deleted[recent] = true
	case n == 13:
		w.blocked[recent] = true
	case n == 14:
		w.upstream = ""
	case n == 15:
		w.refused[recent] = !w.refused[recent]
	case n < 22:
		w.down = n == 16
	}
	if w.rand.IntN(20) == 0 {
		w.busy = !w.busy
	}
	w.now = w.now.Add(time.Duration(w.rand.IntN(24)+1) * time.Hour)
}

func (w *world) observation() Observation {
	o := Observation{Time: w.now, IsBlocked: func(d digest.Digest) bool { return w.blocked[d] }, Check: w.check}
	if !w.down {
		o.Digest = w.upstream
		o.TagDeleted = w.upstream == ""
		w.log = append(w.log, Candidate{Digest: w.upstream, Since: w.now})
	}
	return o
}

func (w *world) check(d digest.Digest) Availability {
	switch {
	case w.down || w.refused[d] && !w.deleted[d] && d != w.upstream:
		return Unknown
	case w.deleted[d]:
		return Deleted
	}
	return Present
}

// standing returns the indexes in the log of the sightings that upstream has not taken back.
func (w *world) standing() (indexes []int) {
	for i := w.moved; i < len(w.log); i++ {
		d := w.log[i].Digest
		earlier := slices.IndexFunc(indexes, func(j int) bool { return w.log[j].Digest == d })
		switch {
		case d == "" || slices.Contains(w.served, d):
			indexes = nil
		case earlier >= 0:
			indexes = indexes[:earlier+1]
		default:
			indexes = append(indexes, i)
		}
	}
	return indexes
}

// isStable reports whether upstream showed the digest of a sighting again after the minimum
// lifetime.
func (w *world) isStable(sighting int) bool {
	first := w.log[sighting]
	return slices.ContainsFunc(w.log[sighting:], func(later Candidate) bool {
		return later.Digest == first.Digest && later.Since.Sub(first.Since) >= w.rules.MinLifetime
	})
}

// eligible returns the standing sightings that may be served once they are due.
func (w *world) eligible() (indexes []int) {
	var run []int // the short-lived digests since the last stable one
	for _, i := range w.standing() {
		switch d := w.log[i].Digest; {
		case w.blocked[d] || w.knownDeleted[d]:
		case w.isStable(i):
			indexes = append(indexes, i)
			run = nil
		default:
			run = append(run, i)
		}
	}
	if len(run) < restlessMoves {
		run = slices.DeleteFunc(run, func(i int) bool { return w.log[i].Digest != w.upstream })
	}
	return append(indexes, run...)
}

// expected returns the digest that the rules demand, and the rule.
func (w *world) expected() (digest.Digest, string) {
	current := Tag{Served: w.served}.Current()
	if w.down || w.upstream == "" {
		return current, "nothing moves without an answer"
	}
	if i := slices.Index(w.served, w.upstream); i >= 0 && !w.blocked[w.upstream] {
		w.served = w.served[:i+1]
		w.moved = len(w.log)
		return w.upstream, "a return takes effect at once"
	}
	for _, i := range slices.Backward(w.eligible()) {
		c := w.log[i]
		isDue := current == "" || w.blocked[current] || w.now.Sub(c.Since) >= testDelay
		if !isDue {
			continue
		}
		w.knownDeleted[c.Digest] = w.check(c.Digest) == Deleted
		if w.check(c.Digest) == Present {
			w.served = append(w.served, c.Digest)
			w.moved = i + 1
			return c.Digest, "the newest due candidate is served"
		}
	}
	return current, "no candidate is due"
}

func simulate(seed uint64, next decision) error {
	w := &world{
		rand: rand.New(rand.NewPCG(seed, 0)), now: time.Unix(0, 0), rules: rulesFor(seed), knownDeleted: map[digest.Digest]bool{},
		deleted: map[digest.Digest]bool{}, blocked: map[digest.Digest]bool{}, refused: map[digest.Digest]bool{},
	}
	w.push()
	var tag Tag
	for step := range 80 {
		before, printed := tag, fmt.Sprint(tag)
		tag = next(tag, w.observation(), w.rules)
		if fmt.Sprint(before) != printed {
			return errors.New("the previous state was modified")
		}
		if want, rule := w.expected(); tag.Current() != want {
			return fmt.Errorf("seed %d, step %d: %s: want image %d, got %d", seed, step, rule, slices.Index(w.pushed, want), slices.Index(w.pushed, tag.Current()))
		}
		w.change()
	}
	return nil
}

func simulateAll(next decision) error {
	for seed := range uint64(500) {
		if err := simulate(seed, next); err != nil {
			return err
		}
	}
	return nil
}

func TestModel(t *testing.T) {
	for seed := range seedtest.Range(t, 0, 500) {
		require.NoError(t, simulate(seed, Tag.Next))
	}
}

func withStability(waiting []Candidate, stable bool) []Candidate {
	waiting = slices.Clone(waiting)
	for i := range waiting {
		waiting[i].Stable = stable
	}
	return waiting
}

func TestModelFindsPlantedBugs(t *testing.T) {
	// Each bug distorts the input of the decision.
	for name, distort := range map[string]func(*Tag, *Observation){
		"a deleted candidate matures":  func(_ *Tag, o *Observation) { o.Check = func(digest.Digest) Availability { return Present } },
		"a deleted tag is an outage":   func(_ *Tag, o *Observation) { o.TagDeleted = false },
		"an outage is a deleted tag":   func(_ *Tag, o *Observation) { o.TagDeleted = o.Digest == "" },
		"a return is a new digest":     func(t *Tag, _ *Observation) { t.Served = t.Served[max(0, len(t.Served)-1):] },
		"only the newest one waits":    func(t *Tag, _ *Observation) { t.Waiting = t.Waiting[max(0, len(t.Waiting)-1):] },
		"stability is forgotten":       func(t *Tag, _ *Observation) { t.Waiting = withStability(t.Waiting, false) },
		"a short-lived image matures":  func(t *Tag, _ *Observation) { t.Waiting = withStability(t.Waiting, true) },
		"a skipped image is forgotten": func(t *Tag, _ *Observation) { t.Waiting = t.Prospects(Rules{MinLifetime: testLifetime}) },
		"a failed check is a deletion": func(_ *Tag, o *Observation) {
			check := o.Check
			o.Check = func(d digest.Digest) Availability {
				if check(d) == Present {
					return Present
				}
				return Deleted
			}
		},
		"a blocked candidate matures": func(t *Tag, o *Observation) {
			isBlocked := o.IsBlocked
			o.IsBlocked = func(d digest.Digest) bool { return isBlocked(d) && slices.Contains(t.Served, d) }
		},
		"a blocked image stays": func(t *Tag, o *Observation) {
			isBlocked := o.IsBlocked
			o.IsBlocked = func(d digest.Digest) bool { return isBlocked(d) && d != t.Current() }
		},
		"candidates mature in an outage": func(t *Tag, o *Observation) {
			if o.Digest == "" && !o.TagDeleted && len(t.Waiting) > 0 {
				o.Digest = t.Waiting[len(t.Waiting)-1].Digest
			}
		},
		"a return keeps later candidates": func(t *Tag, o *Observation) {
			if t.Position(o.Digest) >= 0 {
				o.Digest = t.Waiting[len(t.Waiting)-1].Digest
			}
		},
	} {
		err := simulateAll(func(tag Tag, o Observation, rules Rules) Tag {
			distort(&tag, &o)
			return tag.Next(o, rules)
		})
		require.Error(t, err, name)
	}
}

// A tag that always moves within its minimum lifetime, or more often than it can have candidates,
// still advances, with a bounded state.
func TestRestlessTagAdvances(t *testing.T) {
	for _, rules := range []Rules{rulesFor(0), rulesFor(1)} {
		for _, period := range []time.Duration{10 * time.Minute, 6 * time.Hour, testLifetime - time.Hour} {
			var tag Tag
			pushed := make(map[digest.Digest]time.Time)
			o := Observation{Time: time.Unix(0, 0), IsBlocked: func(digest.Digest) bool { return false }, Check: func(digest.Digest) Availability { return Present }}
			for i := range 2000 {
				o.Time = o.Time.Add(period)
				o.Digest = digest.FromString(fmt.Sprint(i))
				pushed[o.Digest] = o.Time
				tag = tag.Next(o, rules)
				require.LessOrEqual(t, len(tag.Served), maxServed)
				require.LessOrEqual(t, len(tag.Waiting), maxWaiting)
				require.LessOrEqual(t, o.Time.Sub(pushed[tag.Current()]), max(2*testDelay, 2*restlessMoves*period))
			}
		}
	}
}
