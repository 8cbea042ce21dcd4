//go:build e2e

package e2e

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// The checker rejects invalid histories and accepts valid ones.
func TestHistoryChecker(t *testing.T) {
	t.Parallel()
	const (
		fine     = ""
		illegal  = "no order of the requests explains this"
		undone   = "a request that was given up has undone a later one"
		changed  = "an immutable tag has changed"
		presence = "no order of the requests explains when this image was there"
	)
	// Requests are sequential, except that adjacent requests whose field end is atOnce are
	// concurrent with each other.
	const atOnce = -1
	for _, c := range []struct {
		name, tag, verdict string
		history            []request
	}{
		{"push, pull, delete", "a:t", fine, []request{{image: ""}, {do: push, image: "1"}, {image: "1"}, {do: untag}, {image: ""}}},
		{"a push is lost", "a:t", illegal, []request{{do: push, image: "1"}, {image: ""}}},
		{"a push comes back", "a:t", illegal, []request{{do: push, image: "1"}, {do: push, image: "2"}, {image: "2"}, {image: "1"}}},
		{"a refused push", "a:t", illegal, []request{{do: push, image: "1", result: refused}}},
		{"a push comes from nowhere", "a:t", illegal, []request{{do: push, image: "1"}, {image: "2"}}},
		{"two pushes at once, either first", "a:t", fine, []request{{do: push, image: "1", end: atOnce}, {do: push, image: "2", end: atOnce}, {image: "1"}}},
		{"readers disagree", "a:t", illegal, []request{{do: push, image: "1", end: atOnce}, {do: push, image: "2", end: atOnce}, {image: "1"}, {image: "2"}}},

		{"the deletion of an old image takes the tag back", "a:t", illegal, []request{
			{do: push, image: "1"}, {do: push, image: "2"}, {do: push, image: "3", end: atOnce}, {do: deleteImage, image: "1", end: atOnce}, {image: "2"},
		}},
		{"the deletion of an old image", "a:t", fine, []request{{do: push, image: "1"}, {do: push, image: "2"}, {do: deleteImage, image: "1"}, {image: "2"}}},
		{"the deletion of an image leaves its tag", "a:t", illegal, []request{{do: push, image: "1"}, {do: deleteImage, image: "1"}, {image: "1"}}},
		{"there was nothing to delete, but a tag", "a:t", illegal, []request{{do: push, image: "1"}, {do: untag, result: refused, status: 404}, {image: "1"}}},
		{"a deletion that tried twice", "a:t", fine, []request{{do: push, image: "1"}, {do: deleteImage, image: "1", result: refused, status: 404}, {image: ""}}},
		{"an image in use stays", "a:t", illegal, []request{{do: push, image: "1"}, {do: deleteImage, image: "1", result: refused, status: 405}, {image: ""}}},

		{"unknown outcome: executed late", "a:t", fine, []request{{do: push, image: "1"}, {do: push, image: "2", result: open}, {image: "1"}, {image: "2"}}},
		{"unknown outcome: never executed", "a:t", fine, []request{{do: push, image: "1"}, {do: push, image: "2", result: open}, {do: push, image: "3"}, {image: "3"}}},
		{"executed, and undone", "a:t", illegal, []request{{do: push, image: "1"}, {do: push, image: "2", result: open}, {image: "2"}, {image: "1"}}},
		{"a registry wakes up", "a:t", undone, []request{{do: push, image: "1"}, {do: push, image: "2", result: open}, {do: push, image: "3"}, {image: "3"}, {image: "2"}}},
		{"a registry wakes up with a deletion", "a:t", undone, []request{{do: push, image: "1"}, {do: untag, result: open}, {do: push, image: "3"}, {image: "3"}, {image: ""}}},
		{"given up, and executed while a later one was under way", "a:t", fine, []request{{do: push, image: "1"}, {do: push, image: "2", result: open}, {do: push, image: "3"}, {image: "2"}}},
		{"given up while the later one was under way", "a:t", fine, []request{
			{do: push, image: "1"}, {do: push, image: "3", end: atOnce}, {do: push, image: "2", end: atOnce, result: open}, {image: "3"}, {image: "2"},
		}},

		{"two set the tag under the same condition", "a:t", illegal, []request{
			{do: push, image: "1"}, {do: pushIf, match: "1", image: "2", end: atOnce}, {do: pushIf, match: "1", image: "3", end: atOnce},
		}},
		{"one wins, one does not", "a:t", fine, []request{
			{do: push, image: "1"}, {do: pushIf, match: "1", image: "2", end: atOnce}, {do: pushIf, match: "1", image: "3", end: atOnce, result: refused}, {image: "2"},
		}},
		{"refused, though the condition holds", "a:t", illegal, []request{{do: push, image: "1"}, {do: pushIf, match: "1", image: "2", result: refused}}},
		{"refused, since an unknown push was executed", "a:t", fine, []request{{do: push, image: "1"}, {do: push, image: "2", result: open}, {do: pushIf, match: "1", image: "3", result: refused}}},
		{"unknown outcome: the condition held before a concurrent deletion", "a:t", fine, []request{
			{do: push, image: "1"}, {do: deleteImage, image: "1", end: atOnce}, {do: pushIf, match: "1", image: "2", end: atOnce, result: open}, {image: ""}, {image: "2"},
		}},
		{"unknown outcome: the condition never held", "a:t", illegal, []request{
			{do: push, image: "1"}, {do: deleteImage, image: "1", end: atOnce}, {do: pushIf, match: "3", image: "2", end: atOnce, result: open}, {image: ""}, {image: "2"},
		}},
		{"two create the tag", "a:t", illegal, []request{{do: pushIf, image: "2", end: atOnce}, {do: pushIf, image: "3", end: atOnce}}},
		{"deleted under a condition that does not hold", "a:t", illegal, []request{{do: push, image: "1"}, {do: untagIf, match: "2"}}},
		{"not deleted, though the condition holds", "a:t", illegal, []request{{do: push, image: "1"}, {do: untagIf, match: "1", result: refused, status: 412}}},

		{"an undelete restores the tag", "a:t", fine, []request{{do: push, image: "1"}, {do: deleteImage, image: "1"}, {do: undelete, image: "1", tags: []string{"a:t"}}, {image: "1"}}},
		{"an undelete restores a tag that was deleted twice", "a:t", fine, []request{
			{do: push, image: "1"}, {do: deleteImage, image: "1"}, {do: untag, result: refused, status: 404}, {do: undelete, image: "1", tags: []string{"a:t"}}, {image: "1"},
		}},
		{"an undelete undoes a push", "a:t", illegal, []request{
			{do: push, image: "1"}, {do: deleteImage, image: "1"}, {do: push, image: "2"}, {do: undelete, image: "1", tags: []string{"a:t"}},
		}},
		{"an undelete says that it restored the tag", "a:t", illegal, []request{{do: push, image: "1"}, {do: deleteImage, image: "1"}, {do: undelete, image: "1", tags: []string{"a:t"}}, {image: ""}}},

		{"released once", "a:v1", fine, []request{{image: ""}, {do: push, image: "1"}, {do: push, image: "2", result: refused}, {do: push, image: "1"}, {do: untag, result: refused}, {image: "1"}}},
		{"released twice", "a:v1", changed, []request{{do: push, image: "1", end: atOnce}, {do: push, image: "2", end: atOnce}}},
		{"a release is replaced", "a:v1", changed, []request{{do: push, image: "1"}, {do: push, image: "2", result: open}, {image: "2"}}},
		{"a release is deleted", "a:v1", changed, []request{{do: push, image: "1"}, {do: untag}}},
		{"a release is gone", "a:v1", changed, []request{{do: push, image: "1"}, {image: ""}}},
		{"a broken release has decided", "a:v1", fine, []request{{do: push, image: "1", result: open}, {image: ""}, {do: push, image: "2", result: refused}, {image: "1"}}},
		{"refused without a reason", "a:v1", changed, []request{{image: ""}, {do: push, image: "2", result: refused}}},

		{"an image is there until it is deleted", "a@1", fine, []request{{do: push, image: "1"}, {image: "1"}, {do: deleteImage, image: "1"}, {image: ""}}},
		{"an image is lost", "a@1", presence, []request{{do: push, image: "1"}, {image: ""}}},
		{"an image comes back", "a@1", presence, []request{{do: push, image: "1"}, {do: deleteImage, image: "1"}, {image: ""}, {image: "1"}}},
		{"a refused push may leave its image", "a@1", fine, []request{{do: pushIf, image: "1", result: refused}, {image: "1"}}},
		{"but not sometimes", "a@1", presence, []request{{do: pushIf, image: "1", result: refused}, {image: "1"}, {image: ""}}},
	} {
		h := newHistory()
		for i, r := range c.history {
			if r.end == atOnce {
				from, to := i, i
				for ; from > 0 && c.history[from-1].end == atOnce; from-- {
				}
				for ; to < len(c.history)-1 && c.history[to+1].end == atOnce; to++ {
				}
				r.call, r.end = time.Duration(10*from), time.Duration(10*to+1)
			} else {
				r.call, r.end = time.Duration(10*i), time.Duration(10*i+1)
			}
			if r.tag = c.tag; c.tag == "a@1" {
				h.look(c.tag, r)
			} else {
				h.add(r)
			}
		}
		var faults []string
		for _, f := range h.judge().faults {
			if len(f) > len(c.tag) && f[:len(c.tag)] == c.tag {
				faults = append(faults, f)
			}
		}
		if c.verdict == fine {
			require.Empty(t, faults, c.name)
			continue
		}
		require.Len(t, faults, 1, c.name)
		require.Contains(t, faults[0], c.tag+": "+c.verdict, c.name)
	}
}

// simulate generates a valid history of clients racing for a tag, with overlapping requests and
// some unknown outcomes.
func simulate(random *rand.Rand, requests int) []request {
	var state tagState
	var list []request
	var images []string
	for i := range requests {
		at := time.Duration(100 * (i + 1)) // the linearization point
		r := request{call: at - time.Duration(random.IntN(250)), end: at + time.Duration(random.IntN(250)), do: []action{read, read, push, pushIf, untag, deleteImage}[random.IntN(6)]}
		switch r.do {
		case read:
			r.image = state.image
		case push, pushIf:
			r.image, r.match = fmt.Sprint("image", i), state.image
			images = append(images, r.image)
		case deleteImage:
			if len(images) > 0 {
				r.image = images[random.IntN(len(images))]
			}
		}
		if r.do == pushIf && random.IntN(2) == 0 {
			r.match, r.result = "another", refused
		}
		if _, next := change(state, r); r.do != read && random.IntN(10) == 0 {
			if r.result = open; random.IntN(2) == 0 {
				state = next
			}
		} else {
			state = next
		}
		list = append(list, r)
	}
	return list
}

// Generated histories pass the check, but fail the check if the last acknowledged push is lost.
func TestCheckerFindsLostPush(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 1))
	verdicts := make(map[string]int)
	for range 60 {
		list := simulate(random, contestRequests)
		end := list[len(list)-1].end + 1000
		list = append(list, request{do: push, image: "last", call: end, end: end + 1})
		found := func(image string) string {
			return judgeOne("a:t", append(slices.Clone(list), request{image: "last", call: end + 2, end: end + 3}, request{image: image, call: end + 4, end: end + 5}), false)
		}
		require.Empty(t, found("last"))
		for _, r := range list[:len(list)-1] {
			if r.do == push {
				fault := found(r.image)
				require.NotEmpty(t, fault, "%v came back", r)
				verdicts[strings.Split(fault, ":")[2]]++
			}
		}
	}
	require.Len(t, verdicts, 2, "both acknowledged and abandoned requests occur")
}
