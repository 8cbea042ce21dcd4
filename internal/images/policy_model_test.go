package images_test

import (
	"context"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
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

// withRules is a scenario with policies and undeletes.
func withRules(m *model, seed uint64) {
	m.rule(seed)
	if seed%3 == 0 {
		m.operate(seed)
	}
	m.judge = m.judgeRules
}

var rulesSeeds = kvtest.Seeds{First: 1, Runs: 50}

func TestModelRules(t *testing.T) {
	longtest.Skip(t)
	rulesSeeds.Check(t, simulation(withRules, nil))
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
	bug := func(m *mutant) kv.Store { return noClaims{m} }
	kvtest.FindBug(t, kvtest.Seeds{First: 1, Runs: 999}, simulation(withRules, bug))
}

// immutableTagRace is a scenario in which clients concurrently read an immutable tag and set it to
// either of two existing manifests.
func immutableTagRace(m *model, _ uint64) {
	m.rules = &policy.Rules{Immutable: []policy.Immutable{{Name: "fixed", Repositories: policy.Patterns{"**"}, Tags: policy.Patterns{"t"}}}}
	m.stockTwoImages()
	for i, u := range m.users {
		read := request{kind: pullTag, repo: "a", tags: m.tags}
		u.script = []request{{kind: putManifest, repo: "a", artifact: m.pushed[i%2], tags: m.tags}, read, read}
		if i == 2 {
			u.script = []request{read, read, read, read}
		}
	}
	m.judge = func() { m.judgeImmutable("a", "t") }
}

func TestModelOfAnImmutableTag(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	rulesSeeds.Check(t, simulation(immutableTagRace, nil))
	bug := func(m *mutant) kv.Store { return swapAlone{m} } // discards ballots
	kvtest.FindBug(t, kvtest.Seeds{First: 8570, Runs: 5000}, simulation(immutableTagRace, bug))
}
