package plan_test

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/plan"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

var repositories = []string{"ci/app", "home/alice/app", "people/ann/app", "shop/api", "shop/web"}

// trial is a world with random contents and a random policy.
type trial struct {
	*world
	*rand.Rand
	logins []access.Identity
	inUse  map[string][]digest.Digest // the images that run or were pulled, by repository
	rules  map[string][]string        // the rules of each section, in YAML
	leads  string                     // the members of a group
}

func (r *trial) pick(choices ...string) string { return choices[r.IntN(len(choices))] }

func newTrial(t *testing.T, seed uint64) *trial {
	r := &trial{world: newWorld(t), Rand: rand.New(rand.NewPCG(seed, 0)), inUse: make(map[string][]digest.Digest), rules: make(map[string][]string)}
	var runs []running.Image
	for round := range 5 {
		for _, repository := range repositories {
			if image := r.addImage(repository, round); r.IntN(4) == 0 {
				runs = append(runs, running.Image{Repository: repository, Reference: string(image)})
				r.inUse[repository] = append(r.inUse[repository], image)
			}
		}
		r.Advance(3 * imagestest.Day)
	}
	r.addDeferrable(r.pick(repositories...))
	r.run(append(runs, running.Image{Repository: "shop/api", Reference: "missing"})...)

	r.logins = []access.Identity{{}}
	for _, user := range users {
		r.logins = append(r.logins, access.Identity{User: policy.User{Name: user}})
	}
	for _, token := range []tokens.Token{
		{For: policy.User{Name: "robot:ci"}, Limits: &access.Limits{Repositories: policy.Patterns{"shop/*"}, Actions: []policy.Action{policy.Push}}},
		{For: policy.User{Name: "robot:signer"}},
		{For: policy.User{Name: "robot:signer"}, Creator: tokens.Manager},
		{For: policy.User{Name: "company:ann", Groups: []string{"company:staff"}}},
	} {
		_, secret, err := r.tokens.Create(t.Context(), token)
		require.NoError(t, err)
		id, err := tokens.New(r.Records(), tokens.Options{ReadOnly: true, Now: r.Store.Now}).Login(t.Context(), "", secret)
		require.NoError(t, err)
		r.logins = append(r.logins, id)
	}
	for range 12 {
		r.edit()
	}
	return r
}

func (r *trial) addImage(repository string, round int) digest.Digest {
	var tags []string
	for _, prefix := range []string{"v", "nightly-"} {
		if round == 4 || r.IntN(3) > 0 {
			tags = append(tags, fmt.Sprint(prefix, round))
		}
	}
	m := r.image(repository, tags...)
	if signer := r.pick("", "release", "staging"); signer != "" {
		r.sign(repository, m, signer)
	}
	if r.IntN(4) > 0 {
		report := &scan.Report{Scanner: "test"}
		if r.IntN(2) == 0 {
			report.Findings = []scan.Finding{{ID: fmt.Sprint("CVE-2026-100", round), Severity: scan.High, Package: "zlib", Version: "1", Fix: "2"}}
		}
		_, err := scans.New(r.Store).Put(r.T.Context(), repository, m.Digest, report)
		require.NoError(r.T, err)
	}
	if r.IntN(2) == 0 {
		r.Pulled(repository, m.Digest)
		require.NoError(r.T, r.StorePulls(r.T.Context()))
		r.inUse[repository] = append(r.inUse[repository], m.Digest)
	}
	return m.Digest
}

func (r *trial) client() string {
	return r.pick("alice", "bob", "users", "robot:*", "robot:signer", "group:leads", "group:company:staff", "company:*")
}

func (r *trial) rule(section string) string {
	r.serial++
	keys := fmt.Sprintf("repositories: ['%s'], ", r.pick("**", "shop/*", "shop/api", "ci/**", "{ci,home}/**"))
	switch section {
	case "access":
		keys = r.pick(keys, keys, "repositories: ['home/{user}/**'], ")
		action := r.pick("push", "push", "delete", "scan", "report", "admin")
		if action == "admin" {
			keys = "repositories: ['**'], "
		}
		keys += fmt.Sprintf("pull: ['%s'], %s: ['%s']", r.pick("anonymous", r.client(), r.client()), action, r.client())
		keys = r.pick(keys, keys, keys, "repositories: ['people/{user}/**'], userfrom: company, push: ['company:*']")
	case "immutable":
		keys += r.pick("tags: ['v*']", "tags: ['*'], except: ['*4']", "tags: [nightly-0, nightly-1]")
	case "quotas":
		keys = r.pick(keys, "prefix: shop, ", "prefix: 'home/{user}', ") + r.pick("tags: 7", "tags: 8", "tags: 15", "bytes: 9kB", "bytes: 11kB", "bytes: 22kB")
	case "retention":
		keys += r.pick("untagged: 5d", "tags: ['*'], newest: 3", "tags: ['nightly-*'], newestimages: 1", "tags: ['*'], pulled: 5d", "tags: ['v*'], pushed: 8d, untagged: 2d",
			"tags: ['*'], bytes: 9kB", "tags: ['nightly-*'], bytes: 5kB, untagged: 2d")
	case "pull":
		keys += r.pick("signers: [release]", "signers: [release, staging]", "severity: high, grace: 5d", "severity: high, grace: 10d, requirescan: true")
		keys += fmt.Sprintf(", mode: %s, exempt: ['%s']", r.pick("enforce", "enforce", "report"), r.client())
	}
	return fmt.Sprintf("{name: r%d, %s}", r.serial, keys)
}

// edit adds, removes, or replaces a rule, or changes a group.
func (r *trial) edit() {
	section := r.pick("access", "access", "immutable", "quotas", "quotas", "retention", "pull", "pull", "groups")
	if section == "groups" {
		r.leads = r.pick("alice", "bob, carol", "'robot:ci', 'company:ann'")
		return
	}
	list := r.rules[section]
	if len(list) > 0 && r.IntN(2) == 0 {
		i := r.IntN(len(list))
		list = slices.Delete(list, i, i+1)
	}
	if r.IntN(4) > 0 {
		list = append(list, r.rule(section))
	}
	r.rules[section] = list
}

func (r *trial) sections() string {
	text := fmt.Sprintf("signatures: [{name: release, file: %s}, {name: staging, file: %s}]\npolicy:\n  groups: {leads: [%s]}\n",
		r.signers["release"].KeyFile, r.signers["staging"].KeyFile, r.leads)
	for _, section := range []string{"access", "immutable", "quotas", "retention", "pull"} {
		text += fmt.Sprintf("  %s: [%s]\n", section, strings.Join(r.rules[section], ", "))
	}
	return text
}

type set = map[string]bool

// minus returns the sorted members of a that b lacks.
func minus(a, b set) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(a)), func(name string) bool { return b[name] })
}

// behavior is what a registry does under one policy.
type behavior struct {
	permitted []set // "ACTION REPOSITORY", for each login
	refused   []set // digests, for each login and then for an ordinary client
	immutable set   // tags
	full      set   // repositories
	deleted   set   // tags and manifests
}

// observe tries everything under the current policy. Retention comes last, because it deletes for
// real unless dry is true.
func (r *trial) observe(dry bool) behavior {
	ctx := r.T.Context()
	b := behavior{immutable: set{}, full: set{}, deleted: set{}}
	authorizer := access.New(access.Options{Rules: r.Rules().Access})
	for _, id := range append(slices.Clone(r.logins), access.Identity{}) {
		permitted, refused := set{}, set{}
		for _, repository := range append([]string{""}, repositories...) {
			for _, action := range tokens.Actions {
				_, ok := authorizer.May(id, repository, action)
				isImplied := action == policy.Audit // These policies grant it only through admin.
				if ok && !isImplied && id.Limits.Allow(repository, action) && action.IsGlobal() == (repository == "") {
					permitted[string(action)+" "+repository] = true
				}
			}
			for _, d := range r.inUse[repository] {
				m, err := r.Manifest(ctx, repository, d)
				if errors.Is(err, images.ErrManifestUnknown) {
					continue
				}
				require.NoError(r.T, err)
				pull := pullrules.Pull{Repository: repository, Manifest: m, User: id.User, MayScan: permitted["scan "+repository]}
				if slices.ContainsFunc(r.checker.Check(ctx, pull), pullrules.Violation.Refuses) {
					refused[string(d)] = true
				}
			}
		}
		b.permitted = append(b.permitted, permitted)
		b.refused = append(b.refused, refused)
	}
	for _, repository := range repositories {
		r.tryChanges(repository, &b)
	}
	require.NoError(r.T, gc.New(r.Store, gc.Options{}).ApplyRetention(ctx, dry, func(e gc.Expired) {
		name, _, _ := strings.Cut(e.String(), " ")
		if !e.IsDeferred() {
			b.deleted[name] = true
		}
	}))
	return b
}

// tryChanges pushes one byte and one tag, and deletes each tag. It discards these changes.
func (r *trial) tryChanges(repository string, b *behavior) {
	ctx := r.T.Context()
	isRefused := func(change func(*images.Store) error) bool {
		err := r.WithScratch(change)
		if errors.As(err, new(*images.PolicyError)) {
			return true
		}
		require.NoError(r.T, err)
		return false
	}
	pushByte := func(s *images.Store) error {
		_, err := s.PutBlob(ctx, repository, bytes.NewReader([]byte("x")), digest.FromString("x"), "")
		return err
	}
	tags := imagestest.TagsOf(r.T, r.Store, repository)
	pushTag := func(s *images.Store) error {
		m, err := s.Tagged(ctx, repository, tags[0])
		require.NoError(r.T, err)
		_, err = s.PutManifest(ctx, repository, images.PutManifest{Content: m.Content, Tags: []string{"new"}})
		return err
	}
	if isRefused(pushByte) || isRefused(pushTag) {
		b.full[repository] = true
	}
	for _, tag := range tags {
		if isRefused(func(s *images.Store) error { return imagestest.DeleteTag(ctx, s, repository, tag, "") }) {
			b.immutable[repository+":"+tag] = true
		}
	}
}

// predicted returns what a plan lists for an effect on a client, in the notation of behavior.
func predicted(p *plan.Plan, effect plan.Effect, client string) set {
	names := set{}
	for _, c := range p.Changes {
		if c.Effect != effect || c.Client != client {
			continue
		}
		if c.Unit == plan.Registry {
			names[c.Action+" "] = true
		}
		for _, item := range c.Items {
			switch {
			case c.Action != "":
				names[c.Action+" "+item.Name] = true
			case c.Unit == plan.Image:
				names[string(item.Digest)] = true
			case c.Unit == plan.Prefix:
				for _, repository := range repositories {
					if strings.HasPrefix(repository, item.Name) {
						names[repository] = true
					}
				}
			default:
				names[item.Name] = true
			}
		}
	}
	return names
}

func (r *trial) check(p *plan.Plan, before, after behavior) {
	t := r.T
	requirePair := func(added, removed plan.Effect, before, after set) {
		require.ElementsMatch(t, minus(after, before), minus(predicted(p, added, ""), nil), added)
		require.ElementsMatch(t, minus(before, after), minus(predicted(p, removed, ""), nil), removed)
	}
	ordinary := len(r.logins)
	requirePair(plan.Deletes, plan.Keeps, before.deleted, after.deleted)
	requirePair(plan.Locks, plan.Unlocks, before.immutable, after.immutable)
	requirePair(plan.Refuses, plan.Accepts, before.refused[ordinary], after.refused[ordinary])

	// A repository can be in several scopes, of which one may have been full already.
	require.Subset(t, minus(predicted(p, plan.Fills, ""), nil), minus(after.full, before.full))
	require.Subset(t, minus(after.full, nil), minus(predicted(p, plan.Fills, ""), nil))
	require.Subset(t, minus(predicted(p, plan.Frees, ""), nil), minus(before.full, after.full))
	require.Subset(t, minus(before.full, nil), minus(predicted(p, plan.Frees, ""), nil))

	for _, client := range append([]string{"anonymous", "robot:ci", "robot:signer", "company:ann"}, users...) {
		lost, gained, refused := set{}, set{}, set{}
		for i, id := range r.logins {
			if id.Name != strings.TrimPrefix(client, "anonymous") {
				continue
			}
			for _, name := range minus(before.permitted[i], after.permitted[i]) {
				lost[name] = true
			}
			for _, name := range minus(after.permitted[i], before.permitted[i]) {
				if isPublic := after.permitted[0][name]; i == 0 || !isPublic {
					gained[name] = true
				}
			}
			for repository, digests := range r.inUse {
				mayPull := before.permitted[i]["pull "+repository] && after.permitted[i]["pull "+repository]
				for _, d := range digests {
					if mayPull && after.refused[i][string(d)] && !before.refused[i][string(d)] {
						refused[string(d)] = true
					}
				}
			}
		}
		require.Equal(t, lost, predicted(p, plan.Denies, client), client)
		require.Equal(t, gained, predicted(p, plan.Grants, client), client)
		require.ElementsMatch(t, minus(refused, predicted(p, plan.Refuses, "")), minus(predicted(p, plan.Refuses, client), nil), client)
	}
}

// The test edits a random policy, asks for a plan, applies the policy, and compares what the
// registry then does.
func TestPlanPredictsWhatHappens(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	seeds := uint64(30)
	if testing.Short() {
		seeds = 2
	}
	seen := make(map[plan.Effect]bool)
	for seed := range seeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			r := newTrial(t, seed)
			current := r.sections()
			r.apply(current)
			unchanged := r.plan(r.request(current))
			require.Empty(t, unchanged.Changes)
			require.Empty(t, unchanged.NotChecked)
			before := r.observe(true)

			for range 1 + r.IntN(8) {
				r.edit()
			}
			stored := r.Groups.Values()
			p := r.plan(r.request(r.sections()))
			require.Equal(t, stored, r.Groups.Values(), "a plan changes nothing")
			require.True(t, p.Complete)
			t.Logf("from\n%sto\n%s%s", current, r.sections(), strings.Join(summaries(p), "\n"))

			r.apply(r.sections())
			r.check(p, before, r.observe(false))
			for i, c := range p.Changes {
				require.Equal(t, i < p.Losses, c.Loss, "losses come first")
				seen[c.Effect] = true
			}
		})
	}
	for _, effect := range []plan.Effect{plan.Denies, plan.Deletes, plan.WillDelete, plan.Refuses, plan.Fills, plan.Locks} {
		require.True(t, seen[effect] || testing.Short(), "no seed has the effect %s", effect)
	}
}
