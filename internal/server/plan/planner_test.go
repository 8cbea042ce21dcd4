package plan_test

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/plan"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// signedBy returns a policy that requires a signature by the key in a file.
func signedBy(file string) string {
	return fmt.Sprintf("signatures: [{name: release, file: %s}]\n"+
		"policy: {access: [], pull: [{name: signed, repositories: ['**'], signers: [release], mode: enforce}]}", file)
}

func TestSummaries(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	for i := range 3 {
		w.image("ci/app", fmt.Sprint("nightly-", i))
		w.Advance(time.Hour)
	}
	platform := w.image("shop/api")
	imagestest.PutIndex(t, w.Store, "shop/api", "2.3.0", platform)
	w.Pulled("shop/web", w.image("shop/web", "1").Digest)
	w.image("shop/web", "unused")
	w.run(running.Image{Repository: "shop/api", Reference: "2.3.0"})
	_, _, err := w.tokens.Create(t.Context(), tokens.Token{For: policy.User{Name: "robot:ci"}})
	require.NoError(t, err)
	_, _, err = w.tokens.Create(t.Context(), tokens.Token{For: policy.User{Name: "robot:expired"}, Expires: w.Store.Now().Add(time.Minute)})
	require.NoError(t, err)
	w.Advance(time.Hour)
	keys := fmt.Sprintf("signatures: [{name: release, file: %s}]\n", w.signers["release"].KeyFile)
	w.apply(keys + "policy: {access: [{name: a, repositories: ['shop/*'], push: ['robot:*'], pull: [users]}, {name: b, admin: [alice]}]}")

	request := w.request(keys + `policy:
  access: [{name: a, repositories: ['shop/*'], pull: [users]}, {name: b, admin: [bob]}]
  retention: [{name: nightly, repositories: ['ci/*'], tags: ['*'], newest: 1}]
  pull: [{name: production, repositories: ['shop/*'], signers: [release], mode: enforce}]
  quotas: [{name: team, prefix: shop, tags: 1}]
  immutable: [{name: releases, repositories: ['shop/*'], tags: ['[0-9]*']}]
`)
	require.Equal(t, []string{
		"access: alice loses admin",
		"access: robot:ci loses push in 2 repositories, such as shop/api; its token was never used",
		`retention: rule "nightly" deletes 2 more tags, such as ci/app:nightly-0 (2 newer tags, 1 is kept)`,
		`pull: rule "production" refuses shop/api:2.3.0, which runs in production (it is not signed by release)`,
		`pull: rule "production" refuses shop/web:1 (it is not signed by release)`,
		`quota: rule "team" refuses pushes to shop/ (it is already 2 tags over the limit of 1 tag)`,
		`immutable: rule "releases" protects 2 tags, such as shop/api:2.3.0, so a job that moves or deletes such a tag will fail`,
		"access: bob gains admin",
	}, summaries(w.plan(request)))

	request.MayPull = func(repository string) bool { return repository == "shop/web" }
	p := w.plan(request)
	require.Subset(t, summaries(p), []string{
		"access: robot:ci loses push in 2 repositories (you may not pull 1 of them), such as shop/web; its token was never used",
		`retention: rule "nightly" deletes 2 more tags that you may not pull`,
		`pull: rule "production" refuses 1 running image that you may not pull`,
	})
	encoded, err := json.Marshal(p)
	require.NoError(t, err)
	require.NotRegexp(t, "ci/app|shop/api|nightly-|2.3.0", string(encoded))
}

func TestHomesOfAnIssuer(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.image("people/ann/app", "1")
	_, _, err := w.tokens.Create(t.Context(), tokens.Token{For: policy.User{Name: "company:ann"}})
	require.NoError(t, err)
	w.apply("policy: {access: [{name: homes, repositories: ['people/{user}/**'], userfrom: company, pull: ['company:*']}]}")
	request := w.request("policy: {access: [], quotas: [{name: homes, prefix: 'people/{user}', tags: 1}]}")
	p := w.plan(request)
	require.Equal(t, []string{
		"access: company:ann loses pull in people/ann/app; its token was never used",
		`quota: rule "homes" refuses pushes to people/ann/ (it has already reached the limit of 1 tag)`,
		`access: rule "homes" no longer grants pull in people/{user}/** to company:*`,
	}, summaries(p))
	require.Equal(t, []string{`users of the issuer "company" who have no token of this registry`}, p.NotChecked)

	request.MayPull = func(string) bool { return false }
	require.Contains(t, summaries(w.plan(request)), `quota: rule "homes" refuses pushes to 1 prefix that you may not pull`)
}

func TestUnknownUsersMayLoseAnExemption(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	rules := signedBy(w.signers["release"].KeyFile)
	w.apply(strings.Replace(rules, "mode: enforce", "mode: enforce, exempt: ['company:deploy']", 1))
	require.Contains(t, w.plan(w.request(rules)).NotChecked, `users of the issuer "company" who have no token of this registry`)
}

func TestKeysComeFromTheCallerOrFromMemory(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	image := w.image("shop/api", "1")
	w.sign("shop/api", image, "release")
	w.Pulled("shop/api", image.Digest)
	loaded, other := w.signers["release"].KeyFile, w.signers["staging"].KeyFile
	w.apply(signedBy(loaded))
	withKey := func(path, file string) *plan.Plan {
		contents, err := signature.ReadPublic(signature.Source{File: file})
		require.NoError(t, err)
		request := w.request(signedBy(path))
		request.Files = map[string][]byte{"signatures[0].file": contents.File}
		return w.plan(request)
	}
	require.Equal(t, &plan.Plan{Changes: []plan.Change{}, NotChecked: []string{}, Warnings: []string{}, Complete: true}, withKey(loaded, loaded))
	require.Empty(t, withKey("/moved.pub", loaded).Changes)
	require.Equal(t, 1, withKey(loaded, other).Losses, "the key was replaced")
	require.Equal(t, 1, withKey("/new.pub", other).Losses)

	p := w.plan(w.request(signedBy(other)))
	require.False(t, p.Complete, "the registry must not open a file that the caller names")
	require.Equal(t, []string{"signatures: the section is changed"}, summaries(p))
	require.Contains(t, strings.Join(p.NotChecked, "\n"), `has the files of the signer "release"`)

	require.NoError(t, os.Remove(loaded))
	p = w.plan(w.request(signedBy(loaded)))
	require.True(t, p.Complete, "the registry has the key in memory")
	require.Empty(t, p.Changes)

	request := w.request(signedBy(loaded))
	request.Files = map[string][]byte{"signatures[0].file": []byte("not a key")}
	_, err := w.planner.Plan(t.Context(), request)
	require.ErrorAs(t, err, new(plan.InvalidError))
}

// badDisk cannot read one record.
type badDisk struct {
	kv.Store
	key string
}

func (d badDisk) Read(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	if key == d.key {
		return kv.Value{}, wire.ErrIO
	}
	return d.Store.Read(ctx, group, key, offset, size)
}

func TestUnreadableRecordsLeaveAGap(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	for _, repository := range []string{"a", "b"} {
		w.image(repository, "1")
		w.Advance(time.Hour)
		w.image(repository, "2")
	}
	w.Advance(imagestest.Day)
	store := imagestest.NewStore(t, badDisk{w.Groups, db.TagKey("a", "1")}, db.Options{Now: w.Store.Now, Rules: w.Rules()})
	w.startPlanners(store)
	p := w.plan(w.request("policy: {retention: [{name: r, repositories: ['*'], tags: ['*'], newest: 1}]}"))
	require.False(t, p.Complete)
	require.Equal(t, []string{`retention: rule "r" deletes b:1 (1 newer tag, 1 is kept)`}, summaries(p))
}

func TestOnePlanRunsAtATime(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	image := w.image("app", "1")
	request := w.request("policy: {immutable: [{name: r, repositories: [app], tags: ['1']}]}")
	started, resume := make(chan struct{}), make(chan struct{})
	slow := request
	slow.MayPull = func(string) bool {
		close(started)
		<-resume
		return true
	}
	var plans sync.WaitGroup
	defer plans.Wait()
	defer close(resume)
	start := func(r plan.Request) {
		plans.Go(func() {
			p, err := w.planner.Plan(t.Context(), r)
			// The second plan may also give up waiting, if the machine is very slow.
			if err == nil {
				assert.Equal(t, 1, p.Losses)
			} else {
				assert.ErrorIs(t, err, plan.ErrBusy)
			}
		})
	}
	start(slow)
	<-started
	start(request)

	imagestest.RequireComplete(t, w.Store, "app", image)
	w.image("app", "2")
	impatient, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	_, err := w.planner.Plan(impatient, request)
	require.ErrorIs(t, err, plan.ErrBusy)

	laughs := "policy:\n  groups:\n    g0: &g0 [a, a, a, a, a, a, a, a, a, a]\n"
	for i := 1; i < 9; i++ {
		laughs += fmt.Sprintf("    g%d: &g%[1]d [%s]\n", i, strings.Repeat(fmt.Sprintf("*g%d, ", i-1), 10))
	}
	long := "policy: {groups: {a: [&x " + strings.Repeat("a", 100_000)
	for proposal, want := range map[string]string{
		long + strings.Repeat(", *x", 50) + "]}}":       "with its aliases expanded",
		long + strings.Repeat(", {*x : 1}", 50) + "]}}": "with its aliases expanded",
		"":                                   "this is not a configuration",
		"policy: [":                          "line 1",
		laughs:                               "too many for a configuration",
		"auth: {htpasswd: {path: /a}}":       `the section "auth" cannot be previewed`,
		"policy: {retention: [{name: a}]}":   "policy.retention[0].repositories: missing",
		"policy: {quota: []}":                "policy.quota: unknown key",
		"policy: {pull: [{signers: [x]}]}":   `no entry of signatures has the name "x"`,
		"signatures: [{name: a, file: [b]}]": "signatures[0].file: bad value",
	} {
		_, err := w.planner.Plan(t.Context(), plan.Request{Proposal: proposal})
		require.ErrorAs(t, err, new(plan.InvalidError), "an invalid policy does not wait")
		require.ErrorContains(t, err, want)
	}
}
