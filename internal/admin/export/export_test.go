package export

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/importer"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func runExport(t testing.TB, s *images.Store, destination string, opt ExportOptions) *ExportReport {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	opt.NoSync = true
	report, err := NewExporter(s, opt).Run(ctx, destination)
	require.NoError(t, err)
	require.True(t, report.Complete)
	return report
}

// fill pushes one object of every kind, and returns the manifests that cannot be reached from any
// tag. The largest layer has the given size, in bytes.
func fill(t testing.TB, s *images.Store, size int) (untagged []v1.Descriptor) {
	t.Helper()
	app := pusher{t, s, "team/app"}
	amd, arm := app.image("for amd64", nil, "1.0", "latest"), app.image("for arm64", nil)
	index := app.put(registrytest.IndexOf(amd, arm), "multi")
	app.image("a signature", &index)
	alone := app.image("without a tag", nil)
	pusher{t, s, "team/app/blobs"}.image("for amd64", nil, "1.0")
	pusher{t, s, "other"}.image(strings.Repeat("large", size/5), nil, "1.0")
	return []v1.Descriptor{alone}
}

// Repeated round trips through a directory and through a tar archive preserve the registry.
func TestExportAndImport(t *testing.T) {
	s := registry(t)
	untagged := fill(t, s, 3_000_000)
	want := contentsOf(t, s, untagged...)
	for _, name := range []string{"images", "images.tar"} {
		name = filepath.Join(t.TempDir(), name)
		dry := runExport(t, s, name, ExportOptions{DryRun: true})
		require.NoFileExists(t, name)
		report := runExport(t, s, name, ExportOptions{Verify: true})
		require.Empty(t, report.Problems)
		require.Equal(t, dry.ExportCounts, report.ExportCounts)
		require.Equal(t, ExportCounts{Repositories: 3, Manifests: 7, Tags: 5, Blobs: 6, Bytes: report.Bytes}, report.ExportCounts)

		next := registry(t)
		imported := runImport(t, openSource(t, name), next, importer.Options{})
		require.Empty(t, imported.Problems)
		require.Equal(t, want, contentsOf(t, next, untagged...))
		s = next // repeat the round trip with the imported registry
	}
}

// Importing an incomplete backup reports what is missing, also in a dry run.
func TestBackupWithLosses(t *testing.T) {
	s := registry(t)
	fill(t, s, 100_000)
	pusher{t, s, "untagged"}.image("without a tag", nil)
	for _, c := range []struct {
		want string
		lose func(dir string) error
	}{
		{"other: the backup lacks this repository", func(dir string) error { return os.RemoveAll(filepath.Join(dir, "other")) }},
		{"the backup lacks 1 of its 4 repositories", func(dir string) error { return os.RemoveAll(filepath.Join(dir, "untagged")) }},
		{"_registry.jsonl is truncated", func(dir string) error { return os.Truncate(filepath.Join(dir, statefile.Name), 0) }},
		{"_registry.jsonl: invalid character", func(dir string) error {
			return os.WriteFile(filepath.Join(dir, statefile.Name), []byte("{broken\n"), 0o600)
		}},
	} {
		dir := filepath.Join(t.TempDir(), "images")
		require.Empty(t, runExport(t, s, dir, ExportOptions{}).Problems)
		require.NoError(t, c.lose(dir))
		for _, dry := range []bool{true, false} {
			report := runImport(t, openSource(t, dir), registry(t), importer.Options{DryRun: dry, Verify: true})
			require.Len(t, report.Problems, 1)
			require.Contains(t, report.Problems[0].String(), c.want)
		}
	}
}

// A backup of an empty registry can be restored, too.
func TestExportOfEmptyRegistry(t *testing.T) {
	for _, name := range []string{"images", "images.tar"} {
		name = filepath.Join(t.TempDir(), name)
		require.Empty(t, runExport(t, registry(t), name, ExportOptions{Verify: true}).Problems)
		require.Empty(t, runImport(t, openSource(t, name), registry(t), importer.Options{}).Problems)
	}
}

// Identical blobs share one file across all layouts and snapshots.
func TestSnapshots(t *testing.T) {
	s := registry(t)
	fill(t, s, 100_000)
	dir := t.TempDir()
	first := runExport(t, s, dir, ExportOptions{Snapshots: true})
	pusher{t, s, "new"}.image("new", nil, "1.0")
	second := runExport(t, s, dir, ExportOptions{Snapshots: true, Verify: true})
	require.Equal(t, 1, second.Blobs, "only the new blob was copied")

	stat := func(report *ExportReport, repository string) os.FileInfo {
		info, err := os.Stat(filepath.Join(report.Path, repository, blobPath(digest.FromString("for amd64"))))
		require.NoError(t, err)
		return info
	}
	require.True(t, os.SameFile(stat(first, "team/app"), stat(first, "team/app/blobs_")))
	require.True(t, os.SameFile(stat(first, "team/app"), stat(second, "team/app")))

	third := runExport(t, s, dir, ExportOptions{Snapshots: true, Keep: 2})
	require.Equal(t, []string{filepath.Base(first.Path)}, third.Removed)
	names, err := os.ReadDir(dir)
	require.NoError(t, err)
	require.Len(t, names, 2, "nothing else is left")
	require.NoError(t, os.RemoveAll(second.Path))
	next := registry(t)
	require.Empty(t, runImport(t, openSource(t, third.Path), next, importer.Options{Verify: true}).Problems)
	require.Equal(t, contentsOf(t, s), contentsOf(t, next))

	_, err = NewExporter(s, ExportOptions{}).Run(t.Context(), dir)
	require.ErrorIs(t, err, ErrDestination)
}

// An interrupted export leaves no snapshot, and the next export reuses its blobs.
func TestInterruptedExport(t *testing.T) {
	s := registry(t)
	for i := range 20 {
		pusher{t, s, "app"}.image(fmt.Sprint(i), nil, fmt.Sprint(i))
	}
	dir := t.TempDir()
	ctx, stop := context.WithCancel(t.Context())
	ex := NewExporter(s, ExportOptions{Snapshots: true, Jobs: 1, NoSync: true})
	ex.afterBlob = func() {
		if ex.Progress().Bytes > 10 {
			stop()
		}
	}
	report, err := ex.Run(ctx, dir)
	require.ErrorIs(t, err, context.Canceled)
	require.False(t, report.Complete)
	names, err := (&destination{dir: dir}).list()
	require.NoError(t, err)
	require.Empty(t, names)

	again := runExport(t, s, dir, ExportOptions{Snapshots: true})
	require.Equal(t, 21, report.Blobs+again.Blobs, "each blob was copied once")
	next := registry(t)
	runImport(t, openSource(t, again.Path), next, importer.Options{})
	require.Equal(t, contentsOf(t, s), contentsOf(t, next))
	require.NoDirExists(t, filepath.Join(dir, unfinishedDir))
}

// An export holds its lock until it has removed the old snapshots.
func TestExportsDoNotOverlap(t *testing.T) {
	dir := t.TempDir()
	d, err := openDestination(dir, true)
	require.NoError(t, err)
	d.noSync = true
	require.NoError(t, os.MkdirAll(d.work(), 0o755))
	require.NoError(t, os.Mkdir(filepath.Join(dir, unfinishedDir, leftPrefix+"old"), 0o755))
	removed := 0
	d.removeAll = func(name string) error {
		removed++
		_, err := openDestination(dir, true)
		require.ErrorIs(t, err, ErrDestination)
		return os.RemoveAll(name)
	}
	err = d.finish(t.Context(), new(ExportReport), time.Now(), 0)
	require.NoError(t, err)
	require.Equal(t, 1, removed)
	require.NoDirExists(t, filepath.Join(dir, unfinishedDir))
	next, err := openDestination(dir, true)
	require.NoError(t, err)
	require.NoError(t, next.close())
}

// An export to a tar archive removes the work directories of killed exports, but not those of
// running exports.
func TestExportCleansUpAfterKilledExport(t *testing.T) {
	s := registry(t)
	fill(t, s, 100_000)
	parent := t.TempDir()
	name := filepath.Join(parent, "images.tar")
	killed := filepath.Join(parent, workPrefix+"1")
	// A kill leaves the files of a running export, without its lock.
	first := NewExporter(s, ExportOptions{NoSync: true})
	first.afterMoment = func() {
		work, err := filepath.Glob(filepath.Join(parent, workPrefix+"*"))
		require.NoError(t, err)
		require.Len(t, work, 1)
		require.NoError(t, os.CopyFS(killed, os.DirFS(work[0])))
	}
	_, err := first.Run(t.Context(), name)
	require.NoError(t, err)
	require.DirExists(t, killed)
	running := NewExporter(s, ExportOptions{NoSync: true})
	running.afterMoment = func() {
		require.NoDirExists(t, killed)
		runExport(t, s, name, ExportOptions{Verify: true})
	}
	_, err = running.Run(t.Context(), name)
	require.NoError(t, err)
	files, err := os.ReadDir(parent)
	require.NoError(t, err)
	require.Len(t, files, 1)
	next := registry(t)
	runImport(t, openSource(t, name), next, importer.Options{})
	require.Equal(t, contentsOf(t, s), contentsOf(t, next))
}

// A backup of a mirror counts as complete even though it lacks the layers that were never pulled.
// After a restore, mirrored tags are compared with their upstream again, and blocked images stay
// blocked.
func TestBackupOfMirror(t *testing.T) {
	s := registry(t)
	hub := pusher{t, s, "docker.io/library/app"}
	lacks := v1.Descriptor{MediaType: v1.MediaTypeImageLayer, Digest: digest.FromString("not pulled"), Size: 10}
	content := []byte(encode(t, image(hub.blob("{}"), lacks)))
	mirrored, err := s.PutManifest(t.Context(), hub.repository, images.PutManifest{Content: content, Tags: []string{"1"}, Origin: "docker.io", Way: permit.Cache})
	require.NoError(t, err)
	pushed := hub.image("pushed", nil, "pushed")
	for _, image := range []string{"docker.io/bad", "docker.io/library/app:bad"} {
		require.NoError(t, s.Block(t.Context(), denylist.Entry{Image: image, Digest: digest.FromString("bad"), Reason: "a worm", By: "(root)"}))
	}
	blocked := func(s *images.Store) []denylist.Entry {
		blocks, err := s.Blocks(t.Context())
		require.NoError(t, err)
		for i := range blocks {
			blocks[i].Since = time.Time{}
		}
		return blocks
	}
	for _, name := range []string{"backup", "backup.tar"} {
		name = filepath.Join(t.TempDir(), name)
		report := runExport(t, s, name, ExportOptions{})
		require.Empty(t, report.Problems)
		require.Equal(t, 1, report.Partial)
		target := registry(t)
		require.Empty(t, runImport(t, openSource(t, name), target, importer.Options{}).Problems)
		for d, origin := range map[digest.Digest]string{mirrored.Digest: "docker.io", pushed.Digest: ""} {
			m, err := target.Manifest(t.Context(), hub.repository, d)
			require.NoError(t, err)
			require.Equal(t, origin, m.Origin)
		}
		require.Equal(t, mirrored.Digest, imagestest.Resolve(t, target, hub.repository, "1"))
		require.Equal(t, blocked(s), blocked(target))
	}
}

// A backup restores tag histories, the digests of immutable tags, and tokens.
func TestRestoredState(t *testing.T) {
	rules := &policy.Rules{Immutable: []policy.Immutable{{Name: "releases", Repositories: policy.Patterns{"**"}, Tags: policy.Patterns{"v*"}}}}
	s := open(t, kvtest.NewMem(1, 2, 3), images.Options{Rules: rules})
	app := pusher{t, s, "app"}
	first, second := app.image("first", nil, "latest"), app.image("second", nil, "latest")
	release := app.image("release", nil, "v1")
	s.SetRules(nil)
	require.NoError(t, imagestest.DeleteTag(t.Context(), s, "app", "v1", "bert"))
	before, err := s.History(t.Context(), "app", "latest")
	require.NoError(t, err)

	dir := t.TempDir()
	report := runExport(t, s, dir, ExportOptions{Snapshots: true, Tokens: func(_ context.Context, f func([]byte) error) error {
		return f([]byte(`{"hash":"abc"}`))
	}})
	next := open(t, kvtest.NewMem(1), images.Options{Rules: rules})
	var tokens []string
	restore := func() *importer.Report {
		return runImport(t, openSource(t, report.Path), next, importer.Options{Tokens: func(_ context.Context, stored []byte) (bool, error) {
			tokens = append(tokens, string(stored))
			return len(tokens) == 1, nil
		}})
	}
	require.Equal(t, 1, restore().Tokens)
	require.Zero(t, restore().Tokens)
	require.JSONEq(t, `{"hash":"abc"}`, tokens[0])
	after, err := next.History(t.Context(), "app", "latest")
	require.NoError(t, err)
	require.Len(t, after, 3)
	require.Equal(t, "(import)", after[0].By)
	require.Equal(t, second.Digest, after[0].Digest)
	for i, v := range before {
		require.Equal(t, v.Digest, after[i+1].Digest)
		require.True(t, v.Set.Equal(after[i+1].Set))
		require.Equal(t, "anna", after[i+1].By)
	}
	require.Equal(t, first.Digest, after[2].Digest)

	m, err := next.Manifest(t.Context(), "app", first.Digest)
	require.NoError(t, err)
	_, err = next.PutManifest(t.Context(), "app", images.PutManifest{Content: m.Content, Tags: []string{"v1"}})
	require.ErrorIs(t, err, images.ErrDenied, "v1 was decided to be %s", release.Digest)
}

// An export is a snapshot of its start time, despite concurrent deletions and pushes.
func TestExportIsPointInTime(t *testing.T) {
	s := registry(t)
	app := pusher{t, s, "app"}
	one, two := app.image("one", nil, "one", "moving"), app.image("two", nil, "two")
	gone := pusher{t, s, "gone"}.image("gone", nil, "1.0")
	want := contentsOf(t, s)
	ex := NewExporter(s, ExportOptions{NoSync: true})
	ex.afterMoment = func() {
		ctx := t.Context()
		require.NoError(t, imagestest.DeleteManifest(ctx, s, "app", one.Digest, "bert"))
		require.NoError(t, imagestest.DeleteManifest(ctx, s, "gone", gone.Digest, "bert"))
		app.image("three", nil, "two", "three")
		pusher{t, s, "new"}.image("new", nil, "1.0")
		m, err := s.Manifest(ctx, "app", two.Digest)
		require.NoError(t, err)
		_, err = s.PutManifest(ctx, "app", images.PutManifest{Content: m.Content, Tags: []string{"moving"}})
		require.NoError(t, err)
	}
	dir := filepath.Join(t.TempDir(), "images")
	report, err := ex.Run(t.Context(), dir)
	require.NoError(t, err)
	require.Empty(t, report.Problems)
	next := registry(t)
	runImport(t, openSource(t, dir), next, importer.Options{})
	require.Equal(t, want, contentsOf(t, next))
}

// The history of a tag holds 50 states. If a tag changes more often than that during the first
// phase of an export, the phase restarts and reads that tag first.
func TestExportOfBusyTags(t *testing.T) {
	s := registry(t)
	app := pusher{t, s, "app"}
	list := []string{}
	for i := range 2 {
		list = append(list, encode(t, image(app.blob("{}"), app.blob(fmt.Sprint(i)))))
	}
	set := func(i int) digest.Digest {
		return imagestest.Put(t, s, "app", []byte(list[i%2]), "busy").Digest
	}
	want := set(0)
	moments := 0
	ex := NewExporter(s, ExportOptions{NoSync: true})
	ex.afterMoment = func() {
		for i := range 62 {
			set(i + 1)
		}
		moments++
	}
	dir := filepath.Join(t.TempDir(), "images")
	report, err := ex.Run(t.Context(), dir)
	require.NoError(t, err)
	require.Equal(t, 2, moments)
	require.Equal(t, 1, report.Tags)
	next := registry(t)
	runImport(t, openSource(t, dir), next, importer.Options{})
	require.Equal(t, want, contentsOf(t, next)["app"].Tags["busy"])
}

// Lost data is reported, and the rest is exported.
func TestExportOfADamagedRegistry(t *testing.T) {
	groups := kvtest.NewMem(1)
	s := open(t, groups, images.Options{})
	app := pusher{t, s, "app"}
	app.image("good", nil, "good")
	app.image(strings.Repeat("bad ", 100_000), nil, "bad")
	groups.Damage(1, "chunk:")
	for _, name := range []string{"images", "images.tar"} {
		name = filepath.Join(t.TempDir(), name)
		report := runExport(t, s, name, ExportOptions{Verify: true})
		require.Len(t, report.Problems, 1)
		require.Regexp(t, `the referenced blob \S+ is lost`, report.Problems[0].Reason)
		next := registry(t)
		found := problems(runImport(t, openSource(t, name), next, importer.Options{Verify: true}))
		require.Equal(t, []string{"app:bad"}, keys(found))
		require.Equal(t, []string{"good"}, keys(contentsOf(t, next)["app"].Tags))
	}
}

// Whichever single record is damaged or missing, an export is complete or says that it is not. The
// exception is a missing catalog, tag, or untagged manifest, which looks as if it was never pushed.
func TestExportNeverOmitsSilently(t *testing.T) {
	longtest.Skip(t)
	build := func() *kvtest.Mem {
		groups := kvtest.NewMem(1)
		app := pusher{t, open(t, groups, images.Options{}), "app"}
		signed := app.image("layer", nil, "1")
		app.image("signature", &signed)
		app.put(registrytest.IndexOf(app.image("platform", nil)), "multi")
		return groups
	}
	isList := func(key string) bool { return key == db.TagsList("app") || key == db.ManifestsList("app") }
	intact := build()
	require.Contains(t, intact.Keys(1, ""), db.TagsList("app"))
	want := runExport(t, open(t, intact, images.Options{}), t.TempDir(), ExportOptions{})
	for _, key := range intact.Keys(1, "") {
		for _, remove := range []bool{false, true} {
			groups := build()
			if !remove {
				groups.Damage(1, key)
			} else if strings.HasPrefix(key, "manifest:") || strings.HasPrefix(key, "blob:") || isList(key) {
				require.NoError(t, groups.Remove(t.Context(), 1, key))
			} else {
				continue
			}
			got, err := NewExporter(open(t, groups, images.Options{}), ExportOptions{NoSync: true}).Run(t.Context(), t.TempDir())
			if err != nil || got.ProblemCount > 0 {
				continue
			}
			assert.Equal(t, want.Tags, got.Tags, "%s, removed: %t", key, remove)
			if !remove || !strings.HasPrefix(key, "manifest:") {
				assert.Equal(t, []int{want.Manifests, want.Blobs}, []int{got.Manifests, got.Blobs}, "%s, removed: %t", key, remove)
			}
		}
	}
}

// A refused deletion leaves its mark on the manifest, which the registry keeps serving.
func TestExportAfterARefusedDeletion(t *testing.T) {
	s := registry(t)
	s.SetRules(&policy.Rules{Immutable: []policy.Immutable{{Name: "releases", Repositories: policy.Patterns{"**"}, Tags: policy.Patterns{"1"}}}})
	release := pusher{t, s, "app"}.image("layer", nil, "1", "latest")
	want := runExport(t, s, t.TempDir(), ExportOptions{})
	require.ErrorIs(t, imagestest.DeleteManifest(t.Context(), s, "app", release.Digest, ""), images.ErrDenied)
	require.Equal(t, want.ExportCounts, runExport(t, s, t.TempDir(), ExportOptions{}).ExportCounts)
}

func TestExportRefusesForeignDestinations(t *testing.T) {
	for _, name := range []string{"s3://images/x", "S3:images", "https://example.com/x.tar", "backup@host:/images", "oci:images", "-"} {
		assert.ErrorIs(t, CheckDestination(name, true), ErrDestination, name)
	}
	for _, name := range []string{"./s3://images", "/backup/s3:", "app:1.0.tar", "2026-01-01T03:00", "C:/backup"} {
		assert.NoError(t, CheckDestination(name, false), name)
	}
}

// Transient storage errors delay exports and imports, but cause no omissions.
func TestTransferThroughFaults(t *testing.T) {
	groups := kvtest.NewMem(1)
	s := open(t, groups, images.Options{})
	for i := range 10 {
		pusher{t, s, "app"}.image(strings.Repeat(fmt.Sprint(i), 100_000), nil, fmt.Sprint(i))
	}
	want := contentsOf(t, s)
	var requests atomic.Int64
	faulty := func(uint32, string, string) (before, after error) {
		if requests.Add(1)%97 == 60 { // the export takes about 90 requests
			return errors.New("connection reset"), nil
		}
		return nil, nil
	}
	groups.SetFaults(faulty, nil)
	dir := filepath.Join(t.TempDir(), "images")
	require.Empty(t, runExport(t, s, dir, ExportOptions{}).Problems)

	groups = kvtest.NewMem(1)
	groups.SetFaults(faulty, nil)
	next := open(t, groups, images.Options{})
	require.Empty(t, runImport(t, openSource(t, dir), next, importer.Options{}).Problems)
	groups.SetFaults(nil, nil)
	require.Equal(t, want, contentsOf(t, next))
	require.Greater(t, requests.Load(), int64(500))
}

// An export reads the tokens and the blocked images last. A transient error at that point does not
// abort it.
func TestExportRetriesLastReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		groups := kvtest.NewMem(1)
		s := open(t, groups, images.Options{})
		var failed sync.Map
		groups.SetFaults(func(_ uint32, _, key string) (before, after error) {
			if _, again := failed.LoadOrStore(key, true); !again && (key == db.BlocksList || key == "tokens:") {
				return errors.New("connection reset"), nil
			}
			return nil, nil
		}, nil)
		attempts := 0
		report := runExport(t, s, t.TempDir(), ExportOptions{Tokens: func(ctx context.Context, f func([]byte) error) error {
			attempts++
			require.NoError(t, f([]byte(`{"hash":"abc"}`)))
			_, err := s.DB().Records().List(ctx, "tokens:")
			return err
		}})
		require.Equal(t, 2, attempts)
		restored := runImport(t, openSource(t, report.Path), registry(t), importer.Options{Tokens: func(context.Context, []byte) (bool, error) { return true, nil }})
		require.Equal(t, 1, restored.Tokens)
	})
}

// zot serves only the manifests that index.json lists. That file must therefore list the children
// of indexes, including nested indexes. It must name a tag only for the manifests that are tagged.
func TestExportListsAllManifests(t *testing.T) {
	s := registry(t)
	app := pusher{t, s, "app"}
	amd, arm := app.image("for amd64", nil), app.image("for arm64", nil)
	inner := app.put(registrytest.IndexOf(amd, arm))
	outer := app.put(registrytest.IndexOf(inner, amd), "1.0", "latest")
	signature := app.image("a signature", &outer)
	dir := filepath.Join(t.TempDir(), "images")
	require.Empty(t, runExport(t, s, dir, ExportOptions{}).Problems)
	content, err := os.ReadFile(filepath.Join(dir, "app", v1.ImageIndexFile))
	require.NoError(t, err)
	var index v1.Index
	require.NoError(t, json.Unmarshal(content, &index))
	var listed []string
	for _, m := range index.Manifests {
		listed = append(listed, string(m.Digest)+" "+m.MediaType+" "+m.Annotations[v1.AnnotationRefName])
	}
	var want []string
	for _, m := range []v1.Descriptor{amd, arm, inner, signature} {
		want = append(want, string(m.Digest)+" "+m.MediaType+" ")
	}
	for _, tag := range []string{"1.0", "latest"} {
		want = append(want, string(outer.Digest)+" "+outer.MediaType+" "+tag)
	}
	require.ElementsMatch(t, want, listed)
}
