package teamretention_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/server/teamretention"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

const (
	app          = "teams/shop/app"
	followed     = "teams/shop/copy"
	immutableTag = "a0"
	runningTag   = "b0"
)

var repositories = []string{app, app, app, namespace, followed, followed, "teams/shop2/app"}

type tagName struct{ repository, tag string }

type modelTag struct {
	digest  digest.Digest
	pushed  time.Time
	isCache bool
}

// modelRule is a rule for the tags that begin with prefix. Its periods are in days.
type modelRule struct {
	prefix                 string
	onlyApp                bool
	newest, pushed, pulled int
}

// history is a registry with a reference model of the manual.
type history struct {
	*fixture
	rand *rand.Rand

	tags   map[tagName]modelTag
	pulled map[tagName]time.Time // by repository and digest
	// configured applies only in app. saved is empty while the team's rules must be skipped.
	configured, saved   []modelRule
	starts, pausedUntil time.Time
	promoted            time.Time // of the repository "followed", or zero while it follows
	deletedByTeam       int
}

func newHistory(t *testing.T, seed uint64) *history {
	groups := imagestest.NewMemStore(1)
	if seed%4 == 0 {
		groups = imagestest.NewMemStore(1, 2, 3)
	}
	h := &history{
		fixture: newFixture(t, groups), rand: rand.New(rand.NewPCG(seed, 0)),
		tags: make(map[tagName]modelTag), pulled: make(map[tagName]time.Time),
	}
	h.rules.Immutable = []policy.Immutable{{Name: "release", Repositories: policy.Patterns{"**"}, Tags: policy.Patterns{immutableTag}}}
	if seed%2 == 1 {
		r := h.randomRule()
		r.onlyApp = true
		h.configured = []modelRule{r}
		h.rules.Retention = []policy.Retention{{
			Name: "file", Repositories: policy.Patterns{app}, Tags: policy.Patterns{r.prefix + "*"},
			Newest: r.newest, Pushed: days(r.pushed), Pulled: days(r.pulled),
		}}
	}
	for i := range uint64(3) {
		imagestest.PutImage(t, h.Store, followed, i, fmt.Sprint("c", i))
		h.tags[tagName{followed, fmt.Sprint("c", i)}] = modelTag{digest: imagestest.Resolve(t, h.Store, followed, fmt.Sprint("c", i)), pushed: h.Now}
		h.Advance(time.Second)
	}
	imagestest.SetPromoted(t, h.Store, followed, false)
	h.push(tagName{app, runningTag})
	report := running.Report{Environment: "production", Reporter: "ci", Images: []running.Image{{Repository: app, Reference: runningTag}}}
	require.NoError(t, running.Replace(t.Context(), h.Store, report))
	h.save(h.randomRules())
	return h
}

func days(n int) time.Duration { return time.Duration(n) * imagestest.Day }

func (h *history) randomRule() (r modelRule) {
	r.prefix = []string{"", "", "a"}[h.rand.IntN(3)]
	r.onlyApp = h.rand.IntN(3) == 0
	for r.newest+r.pushed+r.pulled == 0 {
		r.newest = h.rand.IntN(2) * (1 + h.rand.IntN(2))
		r.pushed = h.rand.IntN(2) * (1 + h.rand.IntN(2))
		r.pulled = h.rand.IntN(3) / 2 * 2
	}
	return r
}

func (h *history) randomRules() []modelRule {
	return []modelRule{h.randomRule(), h.randomRule()}[:1+h.rand.IntN(2)]
}

func written(model []modelRule) (rules []teamretention.Rule) {
	period := func(days int) string { return strings.TrimPrefix(fmt.Sprint(days, "d"), "0d") }
	for i, m := range model {
		r := teamretention.Rule{Name: fmt.Sprint("rule", i), Tags: []string{m.prefix + "*"}, Newest: m.newest, Pushed: period(m.pushed), Pulled: period(m.pulled)}
		if m.onlyApp {
			r.Repositories = []string{"app"}
		}
		rules = append(rules, r)
	}
	return rules
}

func (h *history) save(rules []modelRule) {
	h.mustSave(written(rules)...)
	if !slices.Equal(rules, h.saved) {
		h.saved = rules
		h.starts = h.Now.Add(imagestest.Day)
	}
	h.Advance(time.Second)
}

func (h *history) push(name tagName) {
	_, exists := h.tags[name]
	isFixed := exists && (name.tag == immutableTag || name.tag == runningTag)
	isFollowed := name.repository == followed && h.promoted.IsZero()
	if !isFixed && !isFollowed {
		seed := h.rand.Uint64N(15)
		isCache := seed >= 12
		put := imagestest.PutImage
		if isCache {
			put = imagestest.PutCache
		}
		h.tags[name] = modelTag{put(h.T, h.Store, name.repository, seed, name.tag).Digest, h.Now, isCache}
	}
	h.Advance(time.Second)
}

// failOverOrBack promotes the followed repository, or lets it follow again.
func (h *history) failOverOrBack() {
	wasFollowed := h.promoted.IsZero()
	imagestest.SetPromoted(h.T, h.Store, followed, wasFollowed)
	h.promoted = time.Time{}
	if wasFollowed {
		h.promoted = h.Now
	}
}

func (h *history) step() {
	name := tagName{repositories[h.rand.IntN(len(repositories))], fmt.Sprintf("%c%d", 'a'+h.rand.IntN(2), h.rand.IntN(4))}
	switch op := h.rand.IntN(42); {
	case op >= 40:
		h.failOverOrBack()
	case op < 20:
		h.push(name)
	case op < 22:
		if tag, exists := h.tags[name]; exists {
			h.pulled[tagName{name.repository, string(tag.digest)}] = h.Now
			require.NoError(h.T, h.MarkPulled(h.T.Context(), name.repository, tag.digest))
		}
	case op < 27:
		h.Advance(time.Duration(1+h.rand.IntN(40)) * time.Hour)
	case op < 29:
		h.retain(true, func() {})
	case op < 34:
		h.retainDespiteObstacle()
	case op < 36:
		h.previewAndWait()
	default:
		h.changeRules()
	}
	h.Advance(time.Second)
}

func (h *history) changeRules() {
	before := h.entries()
	switch h.rand.IntN(8) {
	case 0:
		require.NoError(h.T, h.retention.Remove(h.T.Context(), h.team))
		h.saved = nil
		for _, e := range before { // as from an old backup
			h.appendEntry(e.Name)
		}
	case 1:
		h.appendEntry(fmt.Sprintf(`%s %016x [{"name":"rival","tags":["*"],"newest":1}]`, h.team.ID(), h.rand.Uint64()))
		h.appendEntry(fmt.Sprintf(`%s %016x [{"name":"other","tags":["*"],"newest":1}]`, h.team.ID(), h.rand.Uint64()))
		h.saved = nil
	case 2:
		require.NoError(h.T, h.retention.Remove(h.T.Context(), h.team))
		h.appendEntry(fmt.Sprintf(`%s %016x [{"name":"later","tags":["*"],"newest":1,"keep":"all"}]`, h.team.ID(), h.rand.Uint64()))
		h.saved = nil
	case 3:
		require.NoError(h.T, h.teams.Remove(h.T.Context(), h.team))
		h.createTeam()
		h.saved = nil
	case 4:
		until, err := gc.PauseRetention(h.T.Context(), h.Store)
		require.NoError(h.T, err)
		h.pausedUntil = until
	default:
		h.save(h.randomRules())
	}
	for range 2 {
		h.retain(true, func() {})
		h.Advance(25 * time.Hour)
	}
	h.retain(true, func() {})
	if h.saved == nil {
		h.save(h.randomRules())
	}
}

// retainDespiteObstacle runs retention while something must stop the team's rules.
func (h *history) retainDespiteObstacle() {
	defer h.restart()
	switch obstacle := h.rand.IntN(6); obstacle {
	case 0:
		h.refusal = "deletion is disabled"
		defer func() { h.refusal = "" }()
	case 1:
		h.rules.TeamRetention = false
		defer func() { h.rules.TeamRetention = true }()
	case 2:
		h.rules.Access.TeamPrefix = "other"
		defer func() { h.rules.Access.TeamPrefix = "teams" }()
	case 3:
		h.hole = h.Now
		defer func() { h.hole = time.Time{} }()
	case 4:
		list := []string{db.TeamRetentionList, db.TeamsList, db.RevocationsList}[h.rand.IntN(3)]
		require.NoError(h.T, h.Records().Append(h.T.Context(), list, format.Add("damaged", h.Records().Now())))
		h.Groups.FlipLastBit(list)
		defer h.Groups.FlipLastBit(list)
	case 5: // The lead removes the rules after the run has read them.
		h.retain(false, func() { require.NoError(h.T, h.retention.Remove(h.T.Context(), h.team)) })
		h.save(h.forget())
		return
	}
	h.restart()
	h.retain(false, func() {})
}

func (h *history) forget() (rules []modelRule) {
	rules, h.saved = h.saved, nil
	return rules
}

// expires reports whether rules expire a tag, if a pull protects it for some extra time.
func (h *history) expires(rules []modelRule, name tagName, extra time.Duration) (isMatched bool) {
	tag := h.tags[name]
	isRunning := name.repository == app && tag.digest == h.tags[tagName{app, runningTag}].digest
	for _, r := range rules {
		matches := func(other tagName) bool {
			inScope := other.repository == name.repository && (other.repository == app || !r.onlyApp)
			return inScope && other.tag != immutableTag && strings.HasPrefix(other.tag, r.prefix)
		}
		if !matches(name) {
			continue
		}
		newer := 0
		for other, t := range h.tags {
			displaces := tag.isCache || !t.isCache
			if displaces && matches(other) && t.pushed.After(tag.pushed) {
				newer++
			}
		}
		isPulled := r.pulled > 0 && h.Now.Sub(h.pulled[tagName{name.repository, string(tag.digest)}]) < days(r.pulled)+extra
		isPromoted := name.repository == followed && h.Now.Sub(h.promoted) < days(r.pulled)
		if isRunning || isPulled || isPromoted || newer < r.newest || h.Now.Sub(tag.pushed) < days(max(r.pushed, r.pulled)) {
			return false
		}
		isMatched = true
	}
	return isMatched
}

// leadCanDelete tries the deletion by hand, and discards its effect.
func (h *history) leadCanDelete(name tagName) bool {
	current, err := h.teams.Read(h.T.Context())
	require.NoError(h.T, err)
	_, isAllowed := h.rules.Access.Allows(policy.User{Name: lead, TeamSource: current}, name.repository, policy.Delete)
	return isAllowed && h.WithScratch(func(s *images.Store) error {
		return imagestest.DeleteTag(h.T.Context(), s, name.repository, name.tag, lead)
	}) == nil
}

// retain runs retention, compares the result with the model, and returns the deleted tags.
func (h *history) retain(teamMayDelete bool, afterReading func()) map[tagName]bool {
	must, may := make(map[tagName]bool), make(map[tagName]bool)
	for name := range h.tags {
		if h.Now.Before(h.pausedUntil) {
			break
		}
		waits := h.Now.Before(h.starts) || (name.repository == followed && h.Now.Sub(h.promoted) < imagestest.Day)
		ofTeam := teamMayDelete && !waits && h.expires(h.saved, name, 0) && h.leadCanDelete(name)
		may[name] = h.expires(h.configured, name, 0) || ofTeam
		must[name] = h.expires(h.configured, name, db.PulledPrecision) || (ofTeam && h.expires(h.saved, name, db.PulledPrecision))
	}
	deleted := h.apply(afterReading)
	for name := range h.tags {
		tag, err := h.DB().ReadTag(h.T.Context(), name.repository, name.tag)
		require.NoError(h.T, err)
		isGone := tag.Digest == ""
		require.False(h.T, isGone && !may[name], "%v is lost", name)
		require.False(h.T, !isGone && must[name], "%v is not deleted", name)
		require.Equal(h.T, isGone, deleted[name], "%v is misreported", name)
		if isGone {
			h.requireRestorable(name)
			delete(h.tags, name)
		}
		if isGone && strings.Contains(tag.By, "of team shop") {
			h.deletedByTeam++
		}
	}
	return deleted
}

func (h *history) requireRestorable(name tagName) {
	require.NoError(h.T, h.WithScratch(func(s *images.Store) error {
		_, err := s.Undelete(h.T.Context(), images.Undelete{Repository: name.repository, Tag: name.tag, IfDeleted: true})
		return err
	}))
}

// previewAndWait saves previewed rules, and changes nothing until they start.
func (h *history) previewAndWait() {
	require.NoError(h.T, h.retention.Remove(h.T.Context(), h.team))
	h.forget()
	rules := h.randomRules()
	preview, err := h.retention.Preview(h.T.Context(), h.team, written(rules))
	require.NoError(h.T, err)
	var skipped []string
	if h.promoted.IsZero() && slices.ContainsFunc(rules, func(r modelRule) bool { return !r.onlyApp }) {
		skipped = []string{followed}
	}
	if h.hasTags(followed) { // An emptied repository may have left the catalog.
		require.Equal(h.T, skipped, preview.Followed, "the preview is wrong")
	}
	h.save(rules)
	h.Advance(preview.Starts.Sub(h.Now) + time.Second)

	announced := make(map[tagName]bool)
	for i, e := range slices.Concat(preview.Kept, preview.Others) {
		name := tagName{e.Repository, e.Tag}
		announced[name] = true
		if len(h.configured) > 0 && h.configured[0].pulled == 0 {
			isKept := name.repository == app && strings.HasPrefix(name.tag, h.configured[0].prefix) && !h.expires(h.configured, name, 0)
			require.Equal(h.T, isKept, i < len(preview.Kept), "the preview is wrong about the configured rules for %v", name)
		}
	}
	require.NoError(h.T, gc.New(h.Store, gc.Options{}).ApplyRetention(h.T.Context(), true, func(e gc.Expired) {
		announced[tagName{e.Repository, e.Tag}] = true // The configured rules delete it anyway.
	}))
	deleted := h.retain(true, func() {})
	require.ElementsMatch(h.T, slices.Collect(maps.Keys(announced)), slices.Collect(maps.Keys(deleted)), "the preview is wrong")
}

func (h *history) hasTags(repository string) bool {
	for name := range h.tags {
		if name.repository == repository {
			return true
		}
	}
	return false
}

func (f *fixture) entries() []format.ListEntry {
	list, err := f.Records().List(f.T.Context(), db.TeamRetentionList)
	require.NoError(f.T, err)
	return slices.Collect(list.All())
}

func TestModel(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	deletedByTeam := 0
	seedtest.Run(t, "", 0, 48, func(t *testing.T, seed uint64) {
		h := newHistory(t, seed)
		for range 120 {
			h.step()
		}
		deletedByTeam += h.deletedByTeam
	})
	if seedtest.IsDefault() {
		require.Greater(t, deletedByTeam, 100)
	}
}
