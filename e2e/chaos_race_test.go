//go:build e2e

package e2e

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"math"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/registrytest"
)

// races records clients that concurrently set, delete, and read the same tags through any registry.
// Each tag's history must be linearizable, whatever faults occurred.
type races struct {
	mu      sync.Mutex
	history map[string][]porcupine.Operation // by tag
	serial  int                              // makes every manifest unique
	refused int
}

// raceInput is an operation on a tag: a write of a value, a deletion (the empty value), or a read.
type raceInput struct {
	write bool
	value string
}

// register is the sequential model of a tag. A read outputs the current value, and deleting a
// missing tag changes nothing.
var register = porcupine.Model{
	Init: func() any { return "" },
	Step: func(state, input, output any) (bool, any) {
		if in := input.(raceInput); in.write {
			return true, in.value
		}
		return output == state, state
	},
	DescribeOperation: func(input, output any) string { return fmt.Sprint(input, output) },
}

const (
	// racers is the number of clients. raceTime is how long these clients use the same two tags. It
	// is short, because the time to check a history grows quickly with the length of the history.
	racers   = 3
	raceTime = 2 * time.Second
	raceRepo = "chaos/race"
)

// newRacer returns a client for the shared repository. The client's requests are checked as part of
// the shared history, and not against an expected state that the client tracks.
func newRacer(number int, seed uint64, registries []string, fault *atomic.Pointer[string]) *chaosClient {
	c := newChaosClient(number, seed, registries, math.Inf(1), fault)
	c.repo = raceRepo
	return c
}

// prepare pushes the blob that all images share.
func (r *races) prepare(c *chaosClient) error {
	if !c.pushBlob(raceConfig) {
		return fmt.Errorf("%s: the first push is refused", c.repo)
	}
	return nil
}

// run sends random requests until stop is closed.
func (r *races) run(c *chaosClient, began time.Time, stop chan struct{}) error {
	for {
		select {
		case <-stop:
			return nil
		case <-time.After(time.Duration(c.random.IntN(40)) * time.Millisecond):
		}
		tag := fmt.Sprintf("race%d-%d", time.Since(began)/raceTime, c.random.IntN(2))
		if err := r.step(c, began, tag); err != nil {
			return fmt.Errorf("%s: %w", c.repo, err)
		}
	}
}

func (r *races) step(c *chaosClient, began time.Time, tag string) error {
	op := porcupine.Operation{ClientId: int(c.random.Int32()), Call: int64(time.Since(began))}
	var a answer
	var err error
	var good []int
	switch n := c.random.IntN(10); {
	case n < 4:
		r.mu.Lock()
		r.serial++
		manifest := raceManifest(r.serial)
		r.mu.Unlock()
		op.Input = raceInput{write: true, value: string(manifest)}
		a, err = c.do("PUT", c.path("manifests", tag), bytes.NewReader(manifest), manifestType)
		good = []int{http.StatusCreated}
	case n < 5:
		op.Input = raceInput{write: true}
		a, err = c.do("DELETE", c.path("manifests", tag), nil, "")
		good = []int{http.StatusAccepted, http.StatusNotFound}
	default:
		op.Input = raceInput{}
		a, err = c.do("GET", c.path("manifests", tag), nil, "")
		good = []int{http.StatusOK, http.StatusNotFound}
	}
	op.Return = int64(time.Since(began))
	known := false
	for _, status := range good {
		known = known || err == nil && a.status == status
	}
	if !known && err == nil && a.status < 500 {
		return fmt.Errorf("%v of %s: status %d: %s", op.Input, tag, a.status, a.body)
	}
	switch {
	case op.Input.(raceInput).write:
		op.Output = http.StatusText(a.status) // only for people who read the history
	case a.status == http.StatusOK:
		op.Output = string(a.body)
	default:
		op.Output = ""
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if !known {
		r.refused++
		if !op.Input.(raceInput).write {
			return nil
		}
		op.Return = math.MaxInt64 // the write may take effect at any time, or never
	}
	r.history[tag] = append(r.history[tag], op)
	return nil
}

// raceConfig is the configuration of all images.
var raceConfig = func() blobSource {
	b := blobSource{size: 100}
	h := sha256.New()
	_, _ = io.Copy(h, b.content())
	b.digest = "sha256:" + hex.EncodeToString(h.Sum(nil))
	return b
}()

// raceManifest returns a manifest that is unique for each serial number.
func raceManifest(serial int) []byte {
	m := registrytest.ManifestOf(raceConfig.descriptor(v1.MediaTypeImageConfig))
	m.Annotations = map[string]string{"serial": fmt.Sprint(serial)}
	return registrytest.JSON(manifestType, m).Content
}

// judge checks all histories for linearizability. It returns the numbers of tags and operations,
// the number of histories that it could not decide, and an error for the first violation.
func (r *races) judge() (tags, operations, undecided int, err error) {
	for tag, history := range r.history {
		read := make(map[any]bool)
		for _, op := range history {
			if !op.Input.(raceInput).write {
				read[op.Output] = true
			}
		}
		var kept []porcupine.Operation
		for _, op := range history {
			in := op.Input.(raceInput)
			if in.write && in.value != "" && op.Return == math.MaxInt64 && !read[in.value] {
				continue // no read saw this write, so it can always be ordered last
			}
			kept = append(kept, op)
		}
		tags, operations = tags+1, operations+len(history)
		const timeout = 20 * time.Second
		switch porcupine.CheckOperationsTimeout(register, kept, timeout) {
		case porcupine.Illegal:
			var b strings.Builder
			for _, op := range kept {
				in := op.Input.(raceInput)
				fmt.Fprintf(&b, "\n%v to %v: write %v, value %.120q, output %.120q", time.Duration(op.Call), time.Duration(op.Return), in.write, in.value, op.Output)
			}
			return tags, operations, undecided, fmt.Errorf("tag %s is not a linearizable register:%s", tag, b.String())
		case porcupine.Unknown:
			undecided++
		}
	}
	return tags, operations, undecided, nil
}

// The linearizability check detects invalid histories.
func TestRaceChecker(t *testing.T) {
	op := func(call, end int64, write bool, value string) porcupine.Operation {
		o := porcupine.Operation{Call: call, Return: end, Input: raceInput{write: write}, Output: ""}
		if write {
			o.Input = raceInput{write: true, value: value}
		} else {
			o.Output = value
		}
		return o
	}
	never := int64(math.MaxInt64)
	for name, c := range map[string]struct {
		history []porcupine.Operation
		right   bool
	}{
		"in order":                      {[]porcupine.Operation{op(0, 1, true, "a"), op(2, 3, false, "a"), op(4, 5, true, ""), op(6, 7, false, "")}, true},
		"lost":                          {[]porcupine.Operation{op(0, 1, true, "a"), op(2, 3, false, "")}, false},
		"back again":                    {[]porcupine.Operation{op(0, 1, true, "a"), op(2, 3, true, "b"), op(4, 5, false, "b"), op(6, 7, false, "a")}, false},
		"refused, and happened later":   {[]porcupine.Operation{op(0, 1, true, "a"), op(2, never, true, "b"), op(4, 5, false, "a"), op(6, 7, false, "b")}, true},
		"refused, happened, and undone": {[]porcupine.Operation{op(0, 1, true, "a"), op(2, never, true, "b"), op(4, 5, false, "b"), op(6, 7, false, "a")}, false},
	} {
		r := races{history: map[string][]porcupine.Operation{"t": c.history}}
		_, _, undecided, err := r.judge()
		require.Zero(t, undecided)
		require.Equal(t, c.right, err == nil, "%s: %v", name, err)
	}
}
