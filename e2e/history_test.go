//go:build e2e

package e2e

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"net/http"
	"runtime"
	"slices"
	"sort"
	"strings"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"
	"golang.org/x/sync/errgroup"
)

// request records a client's request and its outcome. Times are relative to the start of the
// history.
type request struct {
	do       action
	registry int
	tag      string   // repository:tag
	image    string   // the digest that was pushed, deleted, restored, or read; "" if the tag was absent
	match    string   // for a conditional request, the expected digest; "" if the tag must be absent
	tags     []string // the tags that an undelete restored
	restored bool     // whether the field tags includes the tag of this request
	call     time.Duration
	end      time.Duration // when the response arrived or the client timed out
	result   result
	status   int

	// The function expire sets the following fields.
	passed int // the number of deadlines that had passed when the request was sent
	late   int // the request has no effect once this many deadlines have passed; 0 means no limit
}

type action int

const (
	read action = iota
	push
	pushIf
	untag
	untagIf
	deleteImage // deletes an image with all of its tags
	undelete    // restores an image with the tags that were deleted with it
)

type result int

const (
	done    result = iota
	refused        // the condition failed, or there was nothing to delete
	open           // unknown outcome: the request may take effect at any time, or never
)

func (a action) String() string {
	return [...]string{"finds", "pushes", "pushes", "deletes the tag", "deletes the tag", "deletes image", "restores image"}[a]
}

// names holds the display name of each action.
var names = [...]string{"pull", "push", "push under a condition", "delete a tag", "delete a tag under a condition", "delete an image", "undelete"}

func (r request) String() string {
	s := fmt.Sprintf("%9.3f to %9.3f  registry %d  %s", r.call.Seconds(), r.end.Seconds(), r.registry+1, r.do)
	if r.do != untag && r.do != untagIf {
		s += " " + short(r.image)
	}
	if r.do == pushIf || r.do == untagIf {
		s += " if it is " + short(r.match)
	}
	if r.restored {
		s += " and the tag"
	}
	return s + map[result]string{done: "", refused: ": refused", open: ": unknown"}[r.result] + fmt.Sprintf(" (%d)", r.status)
}

// short abbreviates a digest for display.
func short(digest string) string {
	_, hex, _ := strings.Cut(digest, ":")
	return cmp.Or(hex[:min(len(hex), 8)], "nothing")
}

// tagState is the state of a tag in the sequential model.
type tagState struct {
	image  string
	with   string // if the tag was removed by the deletion of an image, that image's digest
	passed int    // the number of deadlines that have passed
}

// tagModel is the sequential model of a tag. Requests with an unknown outcome may take effect at
// any time, or never.
var tagModel = porcupine.Model{
	Init: func() any { return tagState{} },
	Step: func(state, input, _ any) (bool, any) { return change(state.(tagState), input.(request)) },
}

func change(s tagState, r request) (bool, tagState) {
	s.passed = max(s.passed, r.passed)
	if r.do == read {
		return r.image == s.image, s
	}
	if r.late > 0 && s.passed >= r.late {
		return true, s
	}
	next := tagState{passed: s.passed}
	holds := s.image == r.match
	// The deletion of an image removes the image's tags. A concurrent conditional push that expects
	// this image may still succeed, even though the tag already appears to be absent.
	holdsLate := holds || s.image == "" && r.match != "" && s.with == r.match
	switch r.do {
	case push:
		next.image = r.image
		return r.result != refused, next
	case pushIf:
		next.image = r.image
		switch {
		case r.result == refused:
			return !holds, s
		case r.result == done:
			return holdsLate, next
		case holdsLate:
			return true, next
		}
	case untag: // the tag is absent afterwards, whichever request deleted it
		if s.image != "" {
			return true, next
		}
	case untagIf:
		switch {
		case r.status == http.StatusPreconditionFailed:
			return !holds, s
		case holds:
			return true, next
		case r.result != open:
			return s.image == "", s
		}
	case deleteImage:
		if s.image == r.image && r.status != http.StatusMethodNotAllowed {
			next.with = r.image
			return true, next
		}
	case undelete:
		next.image = r.image
		switch gone := s.image == "" && s.with == r.image; {
		case r.restored: // two concurrent undeletes may both report the tag as restored
			return gone || s.image == r.image, next
		case gone && r.result == open:
			return true, next
		}
	}
	return true, s
}

// expire gives each timed-out request a deadline, after which the request can no longer take
// effect. The deadline is the first acknowledgment of a change that started after the request had
// timed out.
func expire(list []request) []request {
	list = slices.Clone(list)
	deadline := func(r request) (first time.Duration) {
		for _, o := range list {
			// Deletions of images do not set a deadline, because they may have left the tag
			// unchanged.
			changed := o.result == done && slices.Contains([]action{push, pushIf, untag, untagIf}, o.do)
			if r.result == open && changed && o.call > r.end && (first == 0 || o.end < first) {
				first = o.end
			}
		}
		return first
	}
	var deadlines []time.Duration
	for _, r := range list {
		if d := deadline(r); d > 0 {
			deadlines = append(deadlines, d)
		}
	}
	slices.Sort(deadlines)
	deadlines = slices.Compact(deadlines)
	for i, r := range list {
		list[i].passed, _ = slices.BinarySearch(deadlines, r.call)
		if d := deadline(r); d > 0 {
			at, _ := slices.BinarySearch(deadlines, d)
			list[i].late = at + 1
		}
	}
	return list
}

// onceState is the state of an immutable tag: its permanent value, and whether a client has
// observed that value.
type onceState struct {
	image string
	shown bool
}

// once is the model of an immutable tag. A failed push may have decided the value without setting
// the tag, in which case the next push sets the tag.
var once = porcupine.Model{
	Init: func() any { return onceState{} },
	Step: func(state, input, _ any) (bool, any) {
		s, r := state.(onceState), input.(request)
		switch {
		case r.do == read && r.image == "":
			return !s.shown, s
		case r.do == read:
			return r.image == s.image, onceState{r.image, true}
		case r.do == deleteImage:
			return r.result != done || s.image != r.image || !s.shown, s
		case r.do != push:
			return r.result != done, s
		case r.result == refused:
			return s.image != "" && s.image != r.image, s
		case s.image != "" && s.image != r.image:
			return r.result == open, s
		}
		return true, onceState{r.image, s.shown || r.result == done}
	},
}

// presence is the model of an image that is requested by digest. The image is present, absent, or
// in an unknown state until the next request.
var presence = porcupine.Model{
	Init: func() any { return gone },
	Step: func(state, input, _ any) (bool, any) {
		s, r := state.(imageState), input.(request)
		switch {
		case r.do == read && r.image == "":
			return s != there, gone
		case r.do == read:
			return s != gone, there
		case r.do == deleteImage && r.status != http.StatusMethodNotAllowed:
			return true, gone
		case r.do == deleteImage, r.do == undelete && r.result == refused:
			return true, s
		case r.result == refused && s == gone: // a refused push may still store its image
			return true, perhaps
		}
		return true, there
	},
}

// history records the requests of all clients.
type history struct {
	began time.Time

	mu     sync.Mutex
	tags   map[string][]request
	images map[string][]request // by repository@digest
}

func (h *history) now() time.Duration { return time.Since(h.began) }

func newHistory() *history {
	return &history{began: time.Now(), tags: make(map[string][]request), images: make(map[string][]request)}
}

// add records a request for a tag. Unanswered reads are ignored.
func (h *history) add(r request) {
	if r.do == read && r.result == open {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if r.do != deleteImage && r.do != undelete {
		h.tags[r.tag] = append(h.tags[r.tag], r)
	}
	if repository, _, _ := strings.Cut(r.tag, ":"); r.do != read && r.image != "" {
		h.images[repository+"@"+r.image] = append(h.images[repository+"@"+r.image], r)
	}
}

// look records whether an image was found by its digest.
func (h *history) look(image string, r request) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.images[image] = append(h.images[image], r)
}

// certain returns all tags, and reports for each tag whether all of its requests were answered.
func (h *history) certain() map[string]bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	all := make(map[string]bool)
	for tag := range h.tags {
		all[tag] = !slices.ContainsFunc(h.ofTag(tag), func(r request) bool { return r.result == open })
	}
	return all
}

// pushed returns all images that were ever pushed.
func (h *history) pushed() []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Collect(maps.Keys(h.images))
}

// tally counts how the requests of each kind ended.
func (h *history) tally() map[string][3]int {
	h.mu.Lock()
	defer h.mu.Unlock()
	count := make(map[string][3]int)
	add := func(list []request, of ...action) {
		for _, r := range list {
			if slices.Contains(of, r.do) {
				n := count[names[r.do]]
				n[r.result]++
				count[names[r.do]] = n
			}
		}
	}
	for _, list := range h.tags {
		add(list, read, push, pushIf, untag, untagIf)
	}
	for _, list := range h.images {
		add(list, deleteImage, undelete)
	}
	return count
}

// ofTag returns the requests that may have changed or read a tag.
func (h *history) ofTag(tag string) []request {
	list := slices.Clone(h.tags[tag])
	repository, _, _ := strings.Cut(tag, ":")
	seen := make(map[string]bool)
	for _, r := range h.tags[tag] {
		if r.image == "" || seen[r.image] {
			continue
		}
		seen[r.image] = true
		for _, o := range h.images[repository+"@"+r.image] {
			if o.do == deleteImage || o.do == undelete {
				o.restored = slices.Contains(o.tags, tag)
				list = append(list, o)
			}
		}
	}
	slices.SortFunc(list, func(a, b request) int { return cmp.Compare(a.call, b.call) })
	return list
}

// judgeTimeout limits the time to check one history.
const judgeTimeout = 30 * time.Second

// judge checks whether the requests are linearizable.
func judge(model porcupine.Model, list []request) porcupine.CheckResult {
	found := make(map[string]bool)
	for _, r := range list {
		if r.do == read {
			found[r.image] = true
		}
	}
	check := func(all bool) porcupine.CheckResult {
		var operations []porcupine.Operation
		for i, r := range list {
			o := porcupine.Operation{ClientId: i, Input: r, Call: int64(r.call), Return: int64(r.end)}
			if r.result == open {
				o.Return = math.MaxInt64
				if effect := r.effect(); !all && !found[effect] {
					continue
				}
			}
			operations = append(operations, o)
		}
		return porcupine.CheckOperationsTimeout(model, operations, judgeTimeout)
	}
	// Each request with an unknown outcome doubles the work. So first check the history without the
	// unanswered requests whose effect was never observed. That usually suffices.
	if check(false) == porcupine.Ok {
		return porcupine.Ok
	}
	return check(true)
}

// effect returns the tag's value after the request.
func (r request) effect() string {
	if r.do == untag || r.do == untagIf || r.do == deleteImage {
		return ""
	}
	return r.image
}

// explain describes the requests that led to the first non-linearizable response.
func explain(model porcupine.Model, list []request) string {
	ends := slices.Clone(list)
	slices.SortFunc(ends, func(a, b request) int { return cmp.Compare(a.end, b.end) })
	until := func(end time.Duration) (part []request) {
		for _, r := range list {
			if r.end > end {
				r.result = open
			}
			if r.call <= end && (r.do != read || r.result != open) {
				part = append(part, r)
			}
		}
		return part
	}
	first := sort.Search(len(ends)-1, func(i int) bool { return judge(model, until(ends[i].end)) == porcupine.Illegal })
	last := ends[first]
	led := slices.DeleteFunc(slices.Clone(list), func(r request) bool { return r.call > last.end })
	var b strings.Builder
	for _, r := range led[max(0, len(led)-40):] {
		mark := "  "
		if r.call == last.call && r.end == last.end {
			mark = "> "
		}
		fmt.Fprintf(&b, "\n%s%v", mark, r)
	}
	return b.String()
}

// verdict summarizes the checked histories and their violations.
type verdict struct {
	histories int
	faults    []string
}

// judgeOne describes the violation in the history of one tag or image, or returns "".
func judgeOne(name string, list []request, immutable bool) string {
	model, broken, mutable := tagModel, "no order of the requests explains this", false
	switch {
	case immutable:
		model, broken = once, "an immutable tag has changed"
	case strings.Contains(name, "@"):
		model, broken = presence, "no order of the requests explains when this image was there"
	default:
		mutable = true
	}
	result := judge(model, list)
	if result == porcupine.Ok && mutable {
		broken = "a request that was given up has undone a later one"
		list = expire(list)
		result = judge(model, list)
	}
	switch result {
	case porcupine.Illegal:
		return fmt.Sprintf("%s: %s:%s", name, broken, explain(model, list))
	case porcupine.Unknown:
		return fmt.Sprintf("%s: the judge has not decided on %d requests in %v", name, len(list), judgeTimeout)
	}
	return ""
}

// judge checks all histories in parallel.
func (h *history) judge() verdict {
	h.mu.Lock()
	defer h.mu.Unlock()
	var v verdict
	var mu sync.Mutex
	var all errgroup.Group
	all.SetLimit(runtime.GOMAXPROCS(0))
	check := func(name string, list []request, immutable bool) {
		all.Go(func() error {
			fault := judgeOne(name, list, immutable)
			mu.Lock()
			defer mu.Unlock()
			v.histories++
			if fault != "" {
				v.faults = append(v.faults, fault)
			}
			return nil
		})
	}
	for tag := range h.tags {
		_, name, _ := strings.Cut(tag, ":")
		check(tag, h.ofTag(tag), strings.HasPrefix(name, immutablePrefix))
	}
	for image, list := range h.images {
		check(image, list, false)
	}
	_ = all.Wait()
	slices.Sort(v.faults)
	return v
}
