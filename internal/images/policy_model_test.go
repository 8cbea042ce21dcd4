package images_test

import (
	"context"
	"flag"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/racetest"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// auditQuota reconciles a ledger with the records, as a refused push does, and returns the usage.
var auditQuota = &kind{name: "audit quota"}

// quotaAudit holds the sum of a ledger's entries, and its running total.
type quotaAudit struct{ counted, running db.Tally }

func init() {
	auditQuota.do = func(ctx context.Context, _ *model, s *images.Store, _ *store.Records, c *call) (any, error) {
		scope := &s.DB().Rules().Scopes(c.repo)[0]
		if err := s.DB().OpenLedger(ctx, scope); err != nil {
			return nil, err
		}
		if err := s.DB().Reconcile(ctx, scope); err != nil {
			return nil, err
		}
		list, err := s.DB().Records().List(ctx, db.LedgerList(scope))
		if err != nil {
			return nil, err
		}
		counted := imagestest.CountLedger(list, func(_, _ string) bool { return true })
		running, err := s.DB().QuotaUsed(ctx, scope)
		return quotaAudit{counted: counted, running: running}, err
	}
	auditQuota.enter = func(*model, *call) {}
}

// rule adds two kinds of policies to a run: an immutable tag, and quotas that are too small for all
// the content that the clients push.
func (m *model) rule(seed uint64) {
	r := rand.New(rand.NewPCG(seed, 4))
	m.rules = &policy.Rules{}
	if r.IntN(2) == 0 {
		m.rules.Immutable = []policy.Immutable{{Name: "fixed", Repositories: policy.Patterns{"**"}, Tags: policy.Patterns{"t"}}}
	}
	m.rules.Quotas = []policy.Quota{{Name: "small", Repositories: policy.Patterns{"**"}, Tags: r.Int64N(3)}}
	if r.IntN(2) == 0 {
		m.rules.Quotas[0].Bytes = []int64{900, 2000, format.InlineLimit + 9000}[r.IntN(3)]
	}
	if m.rules.Quotas[0].Tags == 0 && m.rules.Quotas[0].Bytes == 0 {
		m.rules.Quotas[0].Tags = 1
	}
}

// held computes a repository's usage from its records.
func (m *model) held(repo string) (now db.Tally) {
	size := make(map[string]int64) // also covers a blob whose record was lost, until garbage collection removes its link
	for _, l := range m.layers {
		size[string(l.digest)] = int64(len(l.bytes))
	}
	for name, rec := range m.newest("member:" + repo + "@") {
		if db.Visible(rec) || db.Revivable(rec) {
			now.Bytes += size[name]
		}
	}
	for _, rec := range m.newest("manifest:" + repo + "@") {
		if db.Visible(rec) || db.Revivable(rec) {
			now.Bytes += rec.Size()
		}
	}
	for _, rec := range m.newest("tag:" + repo + ":") {
		if db.Visible(rec) {
			now.Tags++
		}
	}
	return now
}

// exemptBytes returns how far undeletes may have exceeded a quota: by manifests, but not by blobs.
func (m *model) exemptBytes(repo string) (bytes int64) {
	undeletes := []*kind{undeleteManifest, undeleteTag, undeleteAll}
	if !slices.ContainsFunc(m.calls, func(c *call) bool { return c.repo == repo && slices.Contains(undeletes, c.kind) }) {
		return 0
	}
	for _, rec := range m.newest("manifest:" + repo + "@") {
		bytes += rec.Size()
	}
	return bytes
}

// judgeRules checks that no policy was violated. It compares the ledgers with the records once no
// claim can be in flight.
func (m *model) judgeRules() {
	for _, repo := range m.repos {
		for _, tag := range m.tags {
			if m.wrong == "" && m.rules.ImmutableTag(repo, tag) != nil {
				m.judgeImmutable(repo, tag)
			}
		}
	}
	m.sim.Calm()
	time.Sleep(db.ClaimTTL + time.Hour)
	for _, repo := range m.repos {
		if m.wrong != "" {
			return
		}
		m.only(request{kind: auditQuota, repo: repo, must: true})
		audit, ok := m.calls[len(m.calls)-1].result.(quotaAudit)
		now := m.held(repo)
		switch quota := m.rules.Quotas[0]; {
		case !ok:
		case quota.Tags > 0 && now.Tags > quota.Tags, quota.Bytes > 0 && now.Bytes-m.exemptBytes(repo) > quota.Bytes:
			m.fail("%s has %+v, and its quota is %+v", repo, now, quota)
		case audit.counted != now:
			m.fail("the ledger of %s counts %+v, and there is %+v", repo, audit.counted, now)
		case audit.running != now:
			m.fail("the running total of %s is %+v, and there is %+v", repo, audit.running, now)
		}
	}
}

// judgeImmutable checks that all clients that set or read an immutable tag saw the same value.
func (m *model) judgeImmutable(repo, tag string) {
	var first *call
	was := 0
	for _, c := range m.calls {
		now := 0
		switch p, _ := c.result.(pulled); {
		case c.repo != repo || c.err != nil || !slices.Contains(c.tags, tag) || c.end == 0:
		case c.kind == putManifest:
			now = value(c.artifact)
		case c.kind == pullTag && p.artifact != nil:
			now = value(p.artifact)
		}
		if now == 0 {
			continue
		}
		if first != nil && was != now {
			m.fail("%s:%s is immutable: [%d, %d] %s, and [%d, %d] %s", repo, tag, first.begin, first.end, first, c.begin, c.end, c)
		}
		first, was = c, now
	}
}

// playRules runs one seed with policies and undeletes.
func playRules(t *testing.T, seed uint64, plant func(*mutant) kv.Store, trace func(string, ...any)) (wrong string, m *model) {
	return playWith(t, seed, trace, func(m *model) {
		m.rule(seed)
		if seed%3 == 0 {
			m.operate(seed)
		}
		if plant != nil {
			m.plant = func(s kv.Store) kv.Store { return plant(newMutant(m, s)) }
		}
		m.judge = m.judgeRules
	})
}

var (
	rulesRuns  = flag.Uint64("rules.runs", 50, "how many seeds TestModelRules plays; a tenth with -short")
	rulesSeed  = flag.Uint64("rules.seed", 1, "the first seed that TestModelRules plays")
	rulesTrace = flag.Bool("rules.trace", false, "print every step")
)

func TestModelRules(t *testing.T) {
	longtest.Skip(t)
	playSeeds(t, "rules", *rulesSeed, *rulesRuns, *rulesTrace, func(t *testing.T, seed uint64, trace func(string, ...any)) (string, *model) {
		return playRules(t, seed, nil, trace)
	})
}

type noClaims struct{ *mutant }

// Write plants a bug: other clients do not see a client's quota claims.
func (m noClaims) Write(ctx context.Context, g uint32, key string, w kv.Write) error {
	if w.Append && strings.HasPrefix(key, "ledger:") {
		return nil
	}
	return m.Store.Write(ctx, g, key, w)
}

func TestModelFindsUnclaimedQuota(t *testing.T) {
	for seed := uint64(1); seed < 1000; seed++ {
		if wrong, _ := playRules(t, seed, func(m *mutant) kv.Store { return noClaims{m} }, nil); wrong != "" {
			t.Logf("seed %d: %s", seed, wrong)
			return
		}
	}
	t.Error("not found")
}

// playRace runs one seed in which clients concurrently read an immutable tag and set it to either
// of two existing manifests.
func playRace(t *testing.T, seed uint64, plant func(*mutant) kv.Store) (wrong string, m *model) {
	return playWith(t, seed, nil, func(m *model) {
		m.rules = &policy.Rules{Immutable: []policy.Immutable{{Name: "fixed", Repositories: policy.Patterns{"**"}, Tags: policy.Patterns{"t"}}}}
		m.goods = goods{repos: []string{"a"}, tags: []string{"t"}}
		m.need(allArtifacts[0])
		m.need(allArtifacts[1])
		for _, a := range m.pushed {
			for _, l := range a.layers {
				m.stocked = append(m.stocked, request{kind: pushBlob, repo: "a", layer: l})
			}
			m.stocked = append(m.stocked, request{kind: putManifest, repo: "a", artifact: a})
		}
		for i, u := range m.users {
			read := request{kind: pullTag, repo: "a", tags: m.tags}
			u.script = []request{{kind: putManifest, repo: "a", artifact: m.pushed[i%2], tags: m.tags}, read, read}
			if i == 2 {
				u.script = []request{read, read, read, read}
			}
		}
		if plant != nil {
			m.plant = func(s kv.Store) kv.Store { return plant(newMutant(m, s)) }
		}
		m.judge = func() { m.judgeImmutable("a", "t") }
	})
}

func TestModelOfAnImmutableTag(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	for seed := *rulesSeed; seed < *rulesSeed+*rulesRuns; seed++ {
		if wrong, _ := playRace(t, seed, nil); wrong != "" {
			t.Errorf("seed %d: %s", seed, wrong)
		}
	}
	for seed := uint64(8570); seed < 15000; seed++ { // with the mutant that discards ballots
		if wrong, _ := playRace(t, seed, func(m *mutant) kv.Store { return swapAlone{m} }); wrong != "" {
			t.Logf("seed %d: %s", seed, wrong)
			return
		}
	}
	t.Error("the model did not detect that a majority decides by itself")
}
