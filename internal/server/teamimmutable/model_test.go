package teamimmutable_test

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/images/teamlist"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/logins"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/teamimmutable"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

func TestMain(m *testing.M) { imagestest.Main(m) }

const (
	namespace = "teams/shop"
	app       = namespace + "/app"
	copied    = namespace + "/copy" // is followed at times
	neighbor  = "teams/shop2/app"
)

var (
	shop         = &policy.Team{Name: "shop", Namespace: namespace}
	repositories = []string{app, app, namespace, copied, copied, neighbor}
)

type tagName struct{ repository, tag string }

// modelRule covers the tags that begin with prefix, but not those that end with except.
type modelRule struct {
	prefix, except string
	onlyApp        bool
}

// history is a registry of two machines, with a reference model of the manual.
type history struct {
	*imagestest.Registry
	rand     *rand.Rand
	machines [2]*images.Store
	config   *policy.Rules
	hole     time.Time // suspends access

	rules      map[string]modelRule
	tags       map[tagName]int // the number of each tag's image
	isFollowed bool
	isLocked   bool
	backups    []*kinds.Logins
	counter    int
}

func newHistory(t *testing.T, seed uint64) *history {
	h := &history{rand: rand.New(rand.NewPCG(seed, 0)), rules: make(map[string]modelRule), tags: make(map[tagName]int)}
	h.configure(true, "teams")
	h.newSite(t)
	_, err := teams.New(h.Records()).Create(t.Context(), namespace)
	require.NoError(t, err)
	return h
}

func (h *history) newSite(t *testing.T) {
	h.Registry = imagestest.NewRegistry(t, imagestest.NewMemStore([]uint32{1, 2, 3}[:1+2*h.rand.IntN(2)]...))
	h.isFollowed = false
	h.restart()
}

// restart opens the store as a server or a command does.
func (h *history) restart() {
	opt := *h.DB().Options()
	opt.Rules = h.config
	for i := range h.machines {
		h.machines[i] = imagestest.Open(h.T, h.Groups, store.Options{Now: opt.Now, LastHole: func() time.Time { return h.hole }}, opt)
		require.NoError(h.T, h.machines[i].ReadTeamRules(h.T.Context()))
	}
}

func (h *history) machine() *images.Store { return h.machines[h.rand.IntN(2)] }

// configure reloads the configuration. Another prefix suspends the team.
func (h *history) configure(isOn bool, prefix string) {
	all := policy.Patterns{"**"}
	h.config = &policy.Rules{
		TeamImmutable: isOn, Access: &policy.Access{TeamPrefix: prefix},
		Retention: []policy.Retention{{Name: "newest", Repositories: all, Tags: all, Newest: 1}},
	}
	for _, m := range h.machines {
		if m != nil {
			m.SetRules(h.config)
		}
	}
}

func (h *history) isOpen() bool {
	return h.config.TeamImmutable && h.config.Access.TeamPrefix == "teams"
}

func (r modelRule) covers(name tagName) bool {
	hasRepository := name.repository == app || (!r.onlyApp && name.repository != neighbor)
	return hasRepository && strings.HasPrefix(name.tag, r.prefix) && !strings.HasSuffix(name.tag, r.except)
}

func (h *history) isProtected(name tagName) bool {
	switch {
	case name.repository == copied && h.isFollowed:
		return false
	case h.isLocked:
		return name.repository != neighbor || h.config.Access.TeamPrefix == "teams"
	}
	return slices.ContainsFunc(slices.Collect(maps.Values(h.rules)), func(r modelRule) bool { return r.covers(name) })
}

func (h *history) actor(repository string) permit.Actor {
	if repository == copied && h.isFollowed {
		return permit.Actor{Way: permit.Follower, Name: images.FollowActor("hq")}
	}
	return permit.Actor{Way: permit.Client, Name: "dev"}
}

func (h *history) delete(name tagName, withImage bool) error {
	ctx, gate := h.T.Context(), h.machine().Gate(h.actor(name.repository))
	if withImage {
		image, err := gate.PermitManifest(ctx, name.repository, digest.FromBytes(manifestOf(h.tags[name])))
		if err != nil {
			return err
		}
		return image.Delete(ctx)
	}
	tag, err := gate.PermitTag(ctx, name.repository, name.tag)
	if err == nil {
		_, err = tag.Delete(ctx)
	}
	return err
}

// add adds a rule on each machine at the same time, or on only one.
func (h *history) add() {
	var adding sync.WaitGroup
	for _, m := range []*images.Store{h.machine(), h.machine()}[:1+h.rand.IntN(2)] {
		if len(h.rules) == 4 {
			break
		}
		h.counter++
		r := modelRule{prefix: []string{"", "a", "b"}[h.rand.IntN(3)], except: fmt.Sprint(h.rand.IntN(3)), onlyApp: h.rand.IntN(3) == 0}
		written := policy.Selection{Name: fmt.Sprint("rule", h.counter), Tags: []string{r.prefix + "*"}, Except: []string{"*" + r.except}}
		if r.onlyApp {
			written.Repositories = []string{"app"}
		}
		if h.isOpen() {
			h.requirePreview(m, written, r)
			h.rules[written.Name] = r
		}
		adding.Go(func() {
			_, err := teamimmutable.Add(h.T.Context(), m, shop, written, "lea")
			assert.Equal(h.T, h.isOpen(), err == nil, "%v", err)
		})
	}
	adding.Wait()
	h.Advance(10 * time.Second)
}

func (h *history) requirePreview(m *images.Store, written policy.Selection, r modelRule) {
	preview, err := teamimmutable.NewPreview(h.T.Context(), m, shop, written)
	require.NoError(h.T, err)
	var want, got []tagName
	for name := range h.tags {
		if r.covers(name) && h.actor(name.repository).Way == permit.Client {
			want = append(want, name)
		}
	}
	for _, tag := range slices.Concat(preview.Spared, preview.Others) {
		got = append(got, tagName{tag.Repository, tag.Name})
	}
	require.ElementsMatch(h.T, want, got, "the preview is wrong")
}

func (h *history) remove() {
	if names := slices.Sorted(maps.Keys(h.rules)); len(names) > 0 {
		name := names[h.rand.IntN(len(names))]
		_, err := teamimmutable.Remove(h.T.Context(), h.machine(), shop, name)
		require.NoError(h.T, err, "a rule is lost")
		delete(h.rules, name)
		h.Advance(10 * time.Second)
	}
}

func manifestOf(image int) []byte {
	return fmt.Appendf(nil, `{"schemaVersion":2,"mediaType":%q,"manifests":[],"annotations":{"n":"%d"}}`, v1.MediaTypeImageIndex, image)
}

func (h *history) put(name tagName, image int) error {
	actor := h.actor(name.repository)
	request := images.PutManifest{Content: manifestOf(image), MediaType: v1.MediaTypeImageIndex, Tags: []string{name.tag}, Way: actor.Way, By: actor.Name}
	_, err := h.machine().PutManifest(h.T.Context(), name.repository, request)
	return err
}

// write moves or deletes an existing tag, or pushes a new one.
func (h *history) write() {
	h.counter++
	name := tagName{repositories[h.rand.IntN(len(repositories))], fmt.Sprint([]string{"a", "b"}[h.rand.IntN(2)], h.counter)}
	existing := slices.SortedFunc(maps.Keys(h.tags), func(a, b tagName) int { return h.tags[a] - h.tags[b] })
	if len(existing) == 0 || h.rand.IntN(3) == 0 {
		require.NoError(h.T, h.put(name, h.counter))
		h.tags[name] = h.counter
		return
	}
	name = existing[h.rand.IntN(len(existing))]
	var err error
	how := h.rand.IntN(3)
	switch how {
	case 0:
		err = h.put(name, h.counter)
	case 1, 2:
		err = h.delete(name, how == 2)
	}
	if h.isProtected(name) {
		require.ErrorContains(h.T, err, "is immutable", "%v has changed", name)
		return
	}
	require.NoError(h.T, err, "%v is refused", name)
	delete(h.tags, name)
	if how == 0 {
		h.tags[name] = h.counter
	}
}

func (h *history) retain() {
	h.Advance(2 * imagestest.Day)
	require.NoError(h.T, gc.New(h.machine(), gc.Options{}).ApplyRetention(h.T.Context(), false, func(e gc.Expired) {
		name := tagName{e.Repository, e.Tag}
		assert.False(h.T, h.isProtected(name), "%v has expired", name)
		delete(h.tags, name)
	}))
}

// togglePromotion takes effect at once, without a pause.
func (h *history) togglePromotion() {
	_, err := h.Recheck(h.T.Context(), copied)
	require.NoError(h.T, err)
	imagestest.SetPromoted(h.T, h.machine(), copied, h.isFollowed)
	h.isFollowed = !h.isFollowed
}

// damage makes the rules unreadable for a few steps.
func (h *history) damage() {
	if h.rand.IntN(2) == 0 && len(h.rules) > 0 {
		h.hole = h.Now
	} else {
		require.NoError(h.T, h.Records().Append(h.T.Context(), db.TeamImmutableList, format.Drop("damaged", h.Records().Now())))
		h.Groups.FlipLastBit(db.TeamImmutableList)
	}
	h.isLocked = true
	h.restart()
	for range 4 {
		h.write()
	}
	if h.hole.IsZero() {
		h.retain()
		h.Groups.FlipLastBit(db.TeamImmutableList)
	}
	h.hole = time.Time{}
	h.isLocked = false
	h.restart()
}

// eachFact passes the facts of the site's bucket to f.
func (h *history) eachFact(f func(*kinds.Kind, *statefile.Line)) {
	from := kinds.Source{Store: h.machine(), Tokens: tokens.New(h.Records(), tokens.Options{}).Save}
	for _, k := range kinds.Facts() {
		if k.FromNewest && k.Save != nil {
			require.NoError(h.T, k.Save(h.T.Context(), k, from, func(fact kinds.Fact) error {
				f(k, &fact.Line)
				return nil
			}))
		}
	}
}

func (h *history) backUp() *kinds.Logins {
	backup := &kinds.Logins{HasRevocations: true}
	h.eachFact(func(k *kinds.Kind, l *statefile.Line) {
		if kinds.HoldsLogins(k.Name) {
			require.True(h.T, backup.Add(l))
		}
	})
	h.backups = append(h.backups, backup)
	return backup
}

func (h *history) load(backup *kinds.Logins) {
	_, err := logins.Import(h.T.Context(), h.machine(), backup)
	require.NoError(h.T, err)
	h.Advance(10 * time.Second)
}

// move replaces the site with a new one that has the same images: after a failover, from an export,
// or from the bucket without its teams.
func (h *history) move() {
	backup := h.backUp()
	exported, err := teamlist.Save(h.T.Context(), h.machine().Records())
	require.NoError(h.T, err)
	facts := make(map[*statefile.Line]*kinds.Kind)
	h.eachFact(func(k *kinds.Kind, l *statefile.Line) { facts[l] = k })

	h.newSite(h.T)
	for _, name := range slices.SortedFunc(maps.Keys(h.tags), func(a, b tagName) int { return h.tags[a] - h.tags[b] }) {
		require.NoError(h.T, h.put(name, h.tags[name]))
	}
	switch h.rand.IntN(3) {
	case 0:
		h.load(backup)
	case 1:
		export := &kinds.Logins{Tokens: backup.Tokens}
		for _, saved := range exported {
			export.Add(&statefile.Line{OfTeam: &saved})
		}
		h.load(export)
		h.backups = nil // An export has no revocations.
	case 2:
		loader := h.NewLoader()
		for l, k := range facts {
			if k != kinds.Tokens {
				require.NoError(h.T, k.Load(h.T.Context(), k, kinds.Target{Loader: loader}, l))
			}
		}
		require.NoError(h.T, loader.Flush(h.T.Context()))
		h.restart()
		_, err := teams.New(h.Records()).Create(h.T.Context(), namespace)
		require.NoError(h.T, err)
	}
}

func (h *history) step() {
	switch n := h.rand.IntN(24); {
	case n < 3:
		h.add()
	case n == 3:
		h.remove()
	case n == 4:
		h.configure(h.rand.IntN(3) > 0, []string{"teams", "teams", "other"}[h.rand.IntN(3)])
	case n == 5:
		h.togglePromotion()
	case n == 6:
		h.damage()
	case n == 7:
		h.move()
	case n == 8:
		h.backUp()
		h.load(h.backups[h.rand.IntN(len(h.backups))])
	case n == 9:
		err := teamimmutable.CheckRemovable(h.T.Context(), h.machine(), shop)
		require.Equal(h.T, len(h.rules) > 0, errors.As(err, new(teams.ConflictError)), "the team is removable")
	case n < 12:
		h.retain()
	default:
		h.write()
	}
}

// A tag that a live rule covers never changes or disappears, and any other tag can.
func TestModel(t *testing.T) {
	seedtest.Run(t, "seed", 1, 25, func(t *testing.T, seed uint64) {
		h := newHistory(t, seed)
		for range 80 {
			h.step()
			h.Advance(time.Millisecond)
		}
		for name, image := range h.tags {
			require.Equal(t, digest.FromBytes(manifestOf(image)), imagestest.Resolve(t, h.machine(), name.repository, name.tag), "%v has changed", name)
		}
	})
}

func TestInvalidRulesAreRefused(t *testing.T) {
	h := newHistory(t, 1)
	add := func(rule policy.Selection) error {
		_, err := teamimmutable.Add(t.Context(), h.machines[0], shop, rule, "lea")
		return err
	}
	all := []string{"*"}
	require.NoError(t, add(policy.Selection{Name: "a", Tags: all}))
	require.NoError(t, add(policy.Selection{Name: "a", Tags: all, Except: []string{}}), "a repetition changes nothing")
	for want, rule := range map[string]policy.Selection{
		"names no tags":      {Name: "b"},
		"the name of a rule": {Name: "b\n", Tags: all},
		"another rule":       {Name: "a", Tags: []string{"v*"}},
		"braces":             {Name: "b", Tags: []string{"{a,b}"}},
		"bad pattern":        {Name: "b", Tags: all, Repositories: []string{"../bank/**"}},
		"empty list":         {Name: "b", Tags: all, Repositories: []string{}},
		"too many patterns":  {Name: "b", Tags: slices.Repeat(all, store.MaxListName/len(`"*",`))},
	} {
		_, err := teamimmutable.NewPreview(t.Context(), h.machines[0], shop, rule)
		require.ErrorContains(t, err, want)
		require.ErrorContains(t, add(rule), want)
	}
	_, err := teamimmutable.NewPreview(t.Context(), h.machines[0], shop, policy.Selection{Name: "a", Tags: all, Except: []string{}})
	require.NoError(t, err)
	for i := range 9 {
		require.NoError(t, add(policy.Selection{Name: fmt.Sprint(i), Tags: all}))
	}
	require.ErrorContains(t, add(policy.Selection{Name: "b", Tags: all}), "at most 10")
}

func TestRuleOfALaterVersionProtectsTheWholeNamespace(t *testing.T) {
	h := newHistory(t, 1)
	later, err := teamlist.Immutable.Add(t.Context(), h.Records(), namespace, map[string]any{"name": "a", "tags": []string{"v*"}, "also": "x"}, "lea")
	require.NoError(t, err)
	h.restart()
	m := h.machines[0]
	require.True(t, m.Immutable(app, "latest"))
	require.False(t, m.Immutable(neighbor, "latest"))
	_, err = teamimmutable.Remove(t.Context(), m, shop, later.ID)
	require.NoError(t, err)
	require.False(t, m.Immutable(app, "v1"))
}

func TestPreviewLimitsItsListButNotItsCount(t *testing.T) {
	h := newHistory(t, 1)
	for image := range 101 {
		var tags []string
		for i := range 10 {
			tags = append(tags, fmt.Sprintf("v%d.%d", image, i))
		}
		imagestest.Put(t, h.machines[0], app, manifestOf(image), tags...)
	}
	preview, err := teamimmutable.NewPreview(t.Context(), h.machines[0], shop, policy.Selection{Name: "a", Tags: []string{"v*"}})
	require.NoError(t, err)
	require.Equal(t, []int{1010, 1010, 1000}, []int{preview.Count, preview.SparedCount, len(preview.Spared)})
}
