package follow_test

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

// operation is the second phase of a simulation. The source keeps changing and hides repositories,
// retention and purges delete local tags, and an operator runs random commands. It checks two
// properties:
//
//   - If the state is "in sync", this registry serves every selected tag of the source with the
//     same digest, unless the operator has acknowledged that difference.
//   - From every state, following the status's advice leads back to "in sync".
type operation struct {
	*simulation
	bug      operationBug
	f        *follow.Follower
	hidden   atomic.Value    // the repository that the login may not pull, or ""
	accepted map[string]bool // the differences that the operator has acknowledged
}

// operationBug describes a planted bug. The zero value is no bug.
type operationBug struct {
	overlooked      string // a kind of differences that the status leaves out
	forgetful       bool   // acknowledgments have no effect
	ignoresSourceID bool   // the follower does not notice that the source has a new ID
}

// The repository "d" is sometimes empty, and may not exist yet.
var operatedPatterns = []string{"a", "b/**", "d"}

func (s *simulation) operate(bug operationBug) []string {
	o := &operation{simulation: s, bug: bug, accepted: make(map[string]bool)}
	o.hidden.Store([]string{"", "b/c"}[s.random.IntN(2)])
	s.source.intercept(nil)
	s.source.restart(s.source.disk, api.Options{Authorize: func(_ *http.Request, access []api.Access) (api.Grant, error) {
		if len(access) > 0 && access[0].Name == o.hidden.Load() {
			return api.Grant{}, &api.Refusal{Status: http.StatusForbidden, Message: "denied"}
		}
		return api.Grant{Visible: func(name string) bool { return name != o.hidden.Load() }}, nil
	}})
	s.source.push("d", "v0")
	o.restart()
	for i := range 24 {
		for range 2 {
			o.disturb()
		}
		o.poll()
		if i%8 == 7 {
			o.recover()
		}
	}
	if !s.source.plain {
		o.rebuildSource()
	}
	return s.violations
}

func (o *operation) violation(format string, args ...any) {
	o.violations = append(o.violations, fmt.Sprintf(format, args...))
}

func (o *operation) restart() {
	o.f = o.local.follow(o.source, func(opt *follow.Options) { opt.Repositories = operatedPatterns })
}

// disturb causes one random event. Many of them are refused in the current state, which is fine.
func (o *operation) disturb() {
	ctx := o.t.Context()
	repository, tag := []string{"a", "b/c", "d"}[o.random.IntN(3)], fmt.Sprint("v", o.random.IntN(3))
	some := follow.Selection{Repositories: [][]string{nil, {repository}, {repository}}[o.random.IntN(3)]}
	var err error
	switch o.random.IntN(18) {
	case 0, 1, 2, 3:
		o.source.push(repository, tag)
	case 4:
		_ = imagestest.DeleteTag(ctx, o.source, repository, tag, "")
	case 5:
		_, _ = imagestest.AsAdmin(o.source, "").RemoveRepository(ctx, images.RemoveRepository{Repository: "d"})
	case 6:
		o.hidden.Store([]string{"", "", "b/c", "d"}[o.random.IntN(4)])
	case 7:
		o.local.SetRules(&policy.Rules{Retention: []policy.Retention{{Name: "one", Repositories: []string{"**"}, Tags: []string{"v*"}, Newest: 1}}})
		o.local.clock.advance(25 * time.Hour)
		o.poll() // Otherwise, the daily comparison would find the deletions.
		err = gc.New(o.local.Store, gc.Options{}).ApplyRetention(ctx, false, func(gc.Expired) {})
	case 8:
		o.local.SetRules(&policy.Rules{})
	case 9:
		if d := readTag(o.local.Store, repository+":"+tag); d != "" {
			_, _ = gc.New(o.local.Store, gc.Options{}).Purge(ctx, gc.Purge{Repository: repository, Digest: d, By: "(purge)"})
		}
	case 10:
		_, _ = o.local.Undelete(ctx, images.Undelete{Repository: repository, Tag: tag})
	case 11:
		_, err = follow.Resume(ctx, o.local.Store, "hq", some)
	case 12:
		o.local.confirm()
	case 13:
		_, err = follow.Promote(ctx, o.local.Store, "hq", some)
		if imagestest.AsAdmin(o.local, "").CheckWritable(ctx, repository) == nil && o.random.IntN(2) == 0 {
			o.local.push(repository, tag)
		}
	case 14:
		_, _, err = o.f.Failback(ctx, some)
	case 15:
		o.acknowledge(some)
	case 16:
		_, err = follow.Acknowledge(ctx, o.local.Store, "hq", some, true)
	default:
		o.restart()
	}
	require.NoError(o.t, err)
}

func (o *operation) acknowledge(selected follow.Selection) {
	selected.DryRun = o.bug.forgetful
	keys, err := follow.Acknowledge(o.t.Context(), o.local.Store, "hq", selected, false)
	require.NoError(o.t, err)
	for _, key := range keys {
		o.accepted[key] = true
	}
}

// poll runs a pass, checks the first property, and reports whether the state is "in sync".
func (o *operation) poll() bool {
	ctx := o.t.Context()
	o.local.clock.advance(time.Minute)
	status := o.f.Pass(ctx)
	if o.bug.overlooked != "" {
		require.NoError(o.t, o.f.Overlook(ctx, o.bug.overlooked))
		status = o.f.Pass(ctx)
	}
	current, err := follow.Acknowledge(ctx, o.local.Store, "hq", follow.Selection{DryRun: true}, true)
	require.NoError(o.t, err)
	maps.DeleteFunc(o.accepted, func(key string, _ bool) bool { return !slices.Contains(current, key) })
	if o.f.RunningState() != follow.StateInSync {
		return false
	}
	local, isComplete := o.local.tags(), true
	for name, d := range o.source.tags() {
		if local[name] == d {
			continue
		}
		if isComplete = false; !o.isAccepted(name, local[name]) {
			o.violation("in sync without %s: %s", name, told(status))
		}
	}
	diff, err := o.f.Diff(ctx, follow.Selection{})
	if require.NoError(o.t, err); diff.IsComplete() && !isComplete {
		o.violation("the comparison has found no difference")
	}
	return true
}

// isAccepted reports whether an acknowledgment covers a tag that has the given local digest.
func (o *operation) isAccepted(name string, local digest.Digest) bool {
	repository, tag, _ := strings.Cut(name, ":")
	keys := []string{repository + " (vanished)", repository + " (not followed)", repository + " (promoted)", repository + " tag " + tag + " (failed)"}
	if local == "" {
		keys = append(keys, repository+" (deleted by retention)", repository+" "+tag+" (purged)")
	} else {
		keys = append(keys, repository+" "+tag+" (paused)")
	}
	if repository == o.hidden.Load() {
		keys = append(keys, strings.Replace(repository, "b/c", "b/**", 1)+" (unmatched)")
	}
	return slices.ContainsFunc(keys, func(key string) bool { return o.accepted[key] })
}

// recover checks the second property. It runs only the commands that the status recommends.
func (o *operation) recover() {
	for range 5 {
		if o.poll() {
			return
		}
		switch advice := fmt.Sprint(o.f.Status().Advice()); {
		case strings.Contains(advice, `"follow confirm hq"`):
			o.local.confirm()
		case strings.Contains(advice, `"follow acknowledge hq"`):
			o.acknowledge(follow.Selection{})
		case strings.Contains(advice, `"follow failback hq"`):
			_, _, err := o.f.Failback(o.t.Context(), follow.Selection{})
			require.NoError(o.t, err)
		}
	}
	o.violation("no way back to in sync: %s", told(o.f.Status()))
}

// rebuildSource starts the source on an empty disk, and makes both sites follow each other. The
// source must not be in sync while both sites refuse pushes to a repository.
func (o *operation) rebuildSource() {
	ctx := o.t.Context()
	oldID, err := o.source.ID(ctx)
	require.NoError(o.t, err)
	o.source.mount(imagestest.NewMemStore(1))
	if o.bug.ignoresSourceID {
		o.source.intercept(rewrite("/summary", `"registry":"\w+"`, `"registry":"`+oldID+`"`))
	}
	back := o.source.follow(o.local)
	if o.random.IntN(2) == 0 {
		back.Pass(ctx)
	}
	o.f.Pass(ctx)
	back.Pass(ctx)
	if back.RunningState() == follow.StateInSync && imagestest.AsAdmin(o.source, "").CheckWritable(ctx, "a") != nil && imagestest.AsAdmin(o.local, "").CheckWritable(ctx, "a") != nil {
		o.violation("in sync although both sites refuse pushes")
	}
}

// The purge restores the local fingerprint that the repository had before the tag was copied.
func TestPurgeRightAfterACopyIsNoticed(t *testing.T) {
	t.Parallel()
	c := new(clock)
	source, local := newSite(t, c, false), newSite(t, c, false)
	m := source.push("a", "v0")
	source.push("a", "v1")
	f := local.follow(source)
	f.Pass(t.Context())
	local.SetRules(&policy.Rules{Retention: []policy.Retention{{Name: "one", Repositories: []string{"**"}, Tags: []string{"v*"}, Newest: 1}}})
	c.advance(25 * time.Hour)
	require.NoError(t, gc.New(local.Store, gc.Options{}).ApplyRetention(t.Context(), false, func(gc.Expired) {}))
	f.Pass(t.Context())
	local.SetRules(&policy.Rules{})
	f.Pass(t.Context())
	require.Equal(t, follow.StateInSync, f.RunningState())
	_, err := gc.New(local.Store, gc.Options{}).Purge(t.Context(), gc.Purge{Repository: "a", Digest: m.Digest, By: "(purge)"})
	require.NoError(t, err)
	f.Pass(t.Context())
	require.NotEqual(t, follow.StateInSync, f.RunningState())
}

func TestSimulationFindsFalseStatus(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	t.Parallel()
	for name, test := range map[string]struct {
		bug   operationBug
		found string
	}{
		"repository that was never copied": {operationBug{overlooked: "unmatched"}, "in sync without"},
		"tags that retention has deleted":  {operationBug{overlooked: "deleted by retention"}, "in sync without"},
		"purged tags":                      {operationBug{overlooked: "purged"}, "in sync without"},
		"paused tags":                      {operationBug{overlooked: "paused"}, "in sync without"},
		"rebuilt site":                     {operationBug{ignoresSourceID: true}, "both sites refuse pushes"},
		"state without an exit":            {operationBug{forgetful: true}, "no way back"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for seed := range uint64(50) {
				if strings.Contains(fmt.Sprint(newSimulation(t, seed, false).operate(test.bug)), test.found) {
					t.Log("found with seed", seed)
					return
				}
			}
			t.Fatal("the simulation does not find the bug")
		})
	}
}
