//go:build unix

package plan_test

import (
	"context"
	"flag"
	"fmt"
	"log/slog"
	"runtime"
	"syscall"
	"testing"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/plan"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
)

var imageCount = flag.Int("images", 10_000, "number of images in BenchmarkPlan")

const imagesPerRepository = 100

// BenchmarkPlan compares the CPU time of plans with that of "garbage-collect --dry-run" under both
// policies. The embedded node runs in this process, so its time is included.
func BenchmarkPlan(b *testing.B) {
	settings, err := config.Default(b.TempDir())
	require.NoError(b, err)
	settings.Storage.Sync = "none"
	storage, err := backend.Open(b.Context(), settings.Storage, slog.New(slog.DiscardHandler))
	require.NoError(b, err)
	defer func() { require.NoError(b, storage.Close()) }()
	require.NoError(b, storage.WaitForTool(b.Context()))
	store, err := images.New(storage.Store(), images.Options{})
	require.NoError(b, err)
	imagestest.CollectedUntil(b, store.Records(), time.Now())
	fill(b, store)

	keyFile := signaturetest.NewSigner(b).KeyFile
	trust, err := signature.New([]signature.Source{{Name: "release", File: keyFile}})
	require.NoError(b, err)
	sections := func(newest int, pullers, more string) string {
		return fmt.Sprintf("{signatures: [{name: release, file: %s}], policy: {retention: [{name: r, repositories: ['**'], tags: ['*'], newest: %d}],"+
			" access: [{name: a, repositories: ['**'], pull: [%s]}], %s}}", keyFile, newest, pullers, more)
	}
	current := sections(95, "anonymous", "")
	const otherRules = "pull: [{name: p, repositories: ['**'], signers: [release], mode: enforce}], immutable: [{name: i, repositories: ['**'], tags: [v99]}],"
	checker := pullrules.New(store, pullrules.Options{})
	apply := func(sections string) {
		proposed, err := settings.Propose(sections)
		require.NoError(b, err)
		store.SetRules(proposed.Policy)
		checker.Configure(proposed.Policy, trust)
	}
	planner := plan.New(plan.Options{Settings: settings, Images: store, PullRules: checker, Tokens: tokens.New(store.Records(), tokens.Options{})})

	dryRuns := cpuTime(b, func() {
		for _, sections := range []string{current, sections(90, "users", otherRules)} {
			apply(sections)
			_, err := gc.New(store, gc.Options{}).Collect(b.Context(), gc.CollectOptions{
				RunOptions: gc.RunOptions{DryRun: true}, Stage: func(gc.Stage) {}, Expired: func(gc.Expired) {},
			})
			require.NoError(b, err)
		}
	})
	apply(current)
	for _, c := range []struct{ name, proposal string }{
		{"retention", sections(90, "anonymous", "")},
		{"all-but-quotas", sections(90, "users", otherRules)},
		{"all", sections(90, "users", otherRules+"quotas: [{name: q, repositories: ['**'], tags: 50}]")},
	} {
		b.Run(c.name, func(b *testing.B) {
			seconds := cpuTime(b, func() {
				for b.Loop() {
					p, err := planner.Plan(b.Context(), plan.Request{Proposal: c.proposal, MayPull: func(string) bool { return true }})
					require.NoError(b, err)
					require.NotZero(b, p.Losses)
				}
			}) / float64(b.N)
			b.ReportMetric(seconds, "cpu-s/plan")
			b.ReportMetric(dryRuns, "cpu-s/dry-runs")
			b.ReportMetric(seconds/dryRuns, "ratio")
		})
	}
}

// fill pushes images that share the blobs of their repository, and pulls every tenth one.
func fill(b *testing.B, store *images.Store) {
	g, ctx := errgroup.WithContext(b.Context())
	g.SetLimit(16)
	for n := range *imageCount / imagesPerRepository {
		repository := fmt.Sprint("team/app", n)
		blob := imagestest.PutBlob(b, store, repository, []byte(repository))
		var contents [][]byte
		for i := range imagesPerRepository {
			contents = append(contents, imagestest.Image(b, blob, func(m *v1.Manifest) { m.Annotations = map[string]string{"build": fmt.Sprint(i)} }, blob))
		}
		g.Go(func() error { return pushAll(ctx, store, repository, contents) })
	}
	require.NoError(b, g.Wait())
}

func pushAll(ctx context.Context, store *images.Store, repository string, contents [][]byte) error {
	for i, content := range contents {
		m, err := store.PutManifest(ctx, repository, images.PutManifest{Content: content, Tags: []string{fmt.Sprint("v", i)}})
		if err != nil {
			return err
		}
		if i%10 == 9 {
			store.Pulled(repository, m.Digest)
		}
	}
	return store.StorePulls(ctx)
}

// cpuTime returns the user and system time of the process during f, in seconds.
func cpuTime(b *testing.B, f func()) float64 {
	used := func() float64 {
		runtime.GC()
		var usage syscall.Rusage
		require.NoError(b, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
		return time.Duration(usage.Utime.Nano() + usage.Stime.Nano()).Seconds()
	}
	before := used()
	f()
	return used() - before
}
