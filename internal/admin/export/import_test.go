package export

import (
	"archive/tar"
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/importer"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// counted is a Source that counts how many blobs are read from it.
type counted struct {
	importer.Source
	opened atomic.Int64
}

func (c *counted) Open(ctx context.Context, repository string, d digest.Digest) (io.ReadCloser, int64, error) {
	c.opened.Add(1)
	return c.Source.Open(ctx, repository, d)
}

// All kinds of manifests are imported from layouts byte for byte, and a second import changes
// nothing.
func TestImportLayouts(t *testing.T) {
	dir := t.TempDir()
	app := newLayout(t, filepath.Join(dir, "team/app"))
	config, layer := app.blob("{}"), app.blob("a layer")
	amd := app.manifest(image(config, layer), digest.SHA256, "1.0", "latest")
	arm := app.manifest(image(config, app.blob("a layer for arm")), digest.SHA256)
	missing := v1.Descriptor{MediaType: v1.MediaTypeImageManifest, Digest: digest.FromString("nowhere"), Size: 7}
	index := app.manifest(registrytest.IndexOf(amd, arm, missing), digest.SHA256, "docker.io/team/app:multi")
	signature := image(config, app.blob("a signature"))
	signature.Subject = &index
	signed := app.manifest(signature, digest.SHA256)
	long := app.manifest(image(config, app.blob("of a long digest")), digest.SHA512, "sha512")

	// Add a manifest that a push would reject.
	wrong := layer
	wrong.Size++
	sized := app.manifest(image(config, wrong), digest.SHA256, "wrong-size")
	twice := app.manifest(`{"schemaVersion":2,"config":{"mediaType":"x","digest":"`+string(config.Digest)+`","size":2},"layers":[],"Layers":[],"layers":[{"mediaType":"x","digest":"`+
		string(layer.Digest)+`","size":7}]}`, digest.SHA256, "twice")

	nested := newLayout(t, filepath.Join(dir, "team/app/blobs_"))
	nested.manifest(image(nested.blob("{}"), nested.blob("a layer")), digest.SHA256, "1.0")

	target := registry(t)
	source := &counted{Source: openSource(t, dir)}
	dry := runImport(t, source, target, importer.Options{DryRun: true})
	require.Empty(t, contentsOf(t, target))

	report := runImport(t, source, target, importer.Options{})
	require.Empty(t, report.Problems)
	require.Equal(t, dry.Total, report.Total, "a dry run predicts the result")
	require.Equal(t, 8, report.Total.Manifests)
	require.Equal(t, 1, report.Total.Sparse)
	require.Equal(t, 5, report.Total.Blobs, "each is transferred once")

	all := contentsOf(t, target, arm, signed)
	require.Equal(t, []string{"team/app", "team/app/blobs"}, keys(all))
	of := all["team/app"]
	require.Equal(t, map[string]digest.Digest{
		"1.0": amd.Digest, "latest": amd.Digest, "multi": index.Digest, "sha512": long.Digest, "wrong-size": sized.Digest, "twice": twice.Digest,
	}, of.Tags)
	require.Equal(t, []digest.Digest{signed.Digest}, of.Manifests[index.Digest].Referrers)
	for d, m := range of.Manifests {
		require.Equal(t, d, d.Algorithm().FromString(m.Content))
	}
	require.Equal(t, []digest.Digest{config.Digest, layer.Digest}, of.Manifests[twice.Digest].Blobs, "its layer is kept")

	before := source.opened.Load()
	again := runImport(t, source, target, importer.Options{})
	require.Equal(t, importer.RepositoryReport{Unchanged: 7}, again.Total)
	require.LessOrEqual(t, source.opened.Load()-before, int64(9), "only manifests were read")
	require.Equal(t, all, contentsOf(t, target, arm, signed))
}

// Items that cannot be imported are reported with the reason, and do not stop the import.
func TestImportProblems(t *testing.T) {
	dir := t.TempDir()
	l := newLayout(t, filepath.Join(dir, "app"))
	config, layer := l.blob("{}"), l.blob("a layer")
	good := l.manifest(image(config, layer), digest.SHA256, "good")
	lost, damaged := l.blob("lost"), l.blob("damaged")
	require.NoError(t, os.Remove(filepath.Join(l.dir, blobPath(lost.Digest))))
	l.write(blobPath(damaged.Digest), "changed")
	l.manifest(image(config, lost), digest.SHA256, "lost-layer")
	bad := l.manifest(image(config, damaged), digest.SHA256, "damaged-layer")
	index := l.manifest(registrytest.IndexOf(good, bad), digest.SHA256, "index")
	l.manifest(image(config, layer), digest.SHA256, "not a tag")
	l.manifest(`{"schemaVersion":1,"name":"app","fsLayers":[]}`, digest.SHA256, "schema1")
	l.manifest(`nonsense`, digest.SHA256, "nonsense")
	gone := l.manifest(`{"schemaVersion":2}`, digest.SHA256, "gone")
	require.NoError(t, os.Remove(filepath.Join(l.dir, blobPath(gone.Digest))))
	l.manifest(`{"schemaVersion":2,"padding":"`+strings.Repeat("x", db.DefaultMaxManifest)+`"}`, digest.SHA256, "large")
	directory := l.manifest(`{"schemaVersion":2,"no":"file"}`, digest.SHA256, "directory")
	require.NoError(t, os.Remove(filepath.Join(l.dir, blobPath(directory.Digest))))
	require.NoError(t, os.Mkdir(filepath.Join(l.dir, blobPath(directory.Digest)), 0o755))
	l.entries = append(l.entries, v1.Descriptor{Digest: "sha256:../../etc", Annotations: map[string]string{v1.AnnotationRefName: "path"}})
	l.manifest(image(config, layer), digest.SHA256)
	named := newLayout(t, filepath.Join(dir, "Upper"))
	named.manifest(image(named.blob("{}")), digest.SHA256, "1.0")
	broken := newLayout(t, filepath.Join(dir, "broken"))
	broken.write(v1.ImageIndexFile, "{")

	target := registry(t)
	for _, opt := range []importer.Options{{DryRun: true, Verify: true}, {}} {
		report := runImport(t, openSource(t, dir), target, opt)
		found := problems(report)
		require.Equal(t, []string{
			"Upper", "app", "app:damaged-layer", "app:directory", "app:gone", "app:large", "app:lost-layer", "app:nonsense", "app:path", "app:schema1", "broken",
		}, keys(found))
		require.Contains(t, found["app"], `invalid tag: "not a tag"`)
		require.Contains(t, found["app:damaged-layer"], damaged.Digest.String()+" is missing or damaged")
		require.Contains(t, found["app:gone"], "missing from the source")
		require.Contains(t, found["app:schema1"], "schema 1 is not supported")
		require.Contains(t, found["broken"], "index.json")
	}
	require.Equal(t, map[string]digest.Digest{"good": good.Digest, "index": index.Digest}, contentsOf(t, target)["app"].Tags)
}

// Files may be the last copy of an index without images, so it is imported. However, it replaces no
// other image.
func TestImportHollowIndexFromFiles(t *testing.T) {
	target := registry(t)
	pusher{t, target, "app"}.image("a layer", nil, "working")
	dir := t.TempDir()
	missing := v1.Descriptor{MediaType: v1.MediaTypeImageManifest, Digest: digest.FromString("nowhere"), Size: 7}
	l := newLayout(t, filepath.Join(dir, "app"))
	l.manifest(registrytest.IndexOf(l.manifest(registrytest.IndexOf(missing), digest.SHA256)), digest.SHA256, "working", "new")
	for _, dryRun := range []bool{true, false} {
		report := runImport(t, openSource(t, dir), target, importer.Options{Overwrite: true, DryRun: dryRun})
		require.Equal(t, []string{"app:working"}, keys(problems(report)))
		require.Equal(t, 1, report.Total.Tags)
	}
}

// Concurrent imports of the same images do not mistake each other's tags for tags that a client has
// pushed.
func TestConcurrentImports(t *testing.T) {
	dir := t.TempDir()
	l := newLayout(t, filepath.Join(dir, "app"))
	config := l.blob("{}")
	for i := range 50 {
		l.manifest(image(config, l.blob(fmt.Sprint(i))), digest.SHA256, fmt.Sprint(i))
	}
	target := registry(t)
	reports := make([]*importer.Report, 2)
	var g errgroup.Group
	for i := range reports {
		source := openSource(t, dir)
		g.Go(func() (err error) {
			reports[i], err = importer.New(source, target, importer.Options{}).Run(t.Context())
			return err
		})
	}
	require.NoError(t, g.Wait())
	for _, r := range reports {
		require.Empty(t, r.Kept)
		require.Equal(t, 50, r.Total.Tags+r.Total.Unchanged)
	}
}

// The source may be a symbolic link.
func TestImportFromLink(t *testing.T) {
	dir := t.TempDir()
	l := newLayout(t, filepath.Join(dir, "images/app"))
	l.manifest(image(l.blob("{}")), digest.SHA256, "1.0")
	require.NoError(t, os.Symlink("images", filepath.Join(dir, "link")))
	target := registry(t)
	runImport(t, openSource(t, filepath.Join(dir, "link")), target, importer.Options{})
	require.Equal(t, []string{"app"}, keys(contentsOf(t, target)))
}

// An import keeps the tags that clients pushed to the target. It updates the tags that an earlier
// import set, so that they match the source.
func TestImportKeepsTags(t *testing.T) {
	dir := t.TempDir()
	l := newLayout(t, dir)
	first := l.manifest(image(l.blob("{}"), l.blob("first")), digest.SHA256, "pushed", "imported")
	target := registry(t)
	pushed := pusher{t, target, "app"}.image("mine", nil, "pushed")
	source := openSource(t, dir)

	report := runImport(t, source, target, importer.Options{As: "app"})
	require.Equal(t, []Problem{{Repository: "app", Tag: "pushed", Digest: pushed.Digest, Reason: "it was pushed to this registry"}}, report.Kept)
	require.Empty(t, report.Problems)
	require.Equal(t, map[string]digest.Digest{"pushed": pushed.Digest, "imported": first.Digest}, contentsOf(t, target)["app"].Tags)

	l.entries = nil
	second := l.manifest(image(l.blob("{}"), l.blob("second")), digest.SHA256, "pushed", "imported")
	runImport(t, source, target, importer.Options{As: "app"})
	require.Equal(t, map[string]digest.Digest{"pushed": pushed.Digest, "imported": second.Digest}, contentsOf(t, target)["app"].Tags)
	runImport(t, source, target, importer.Options{As: "app", Overwrite: true})
	require.Equal(t, map[string]digest.Digest{"pushed": second.Digest, "imported": second.Digest}, contentsOf(t, target)["app"].Tags)
}

// Only the named repositories, and those nested under them, are imported.
func TestImportSome(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"team", "team/app", "teams", "other"} {
		l := newLayout(t, filepath.Join(dir, name))
		l.manifest(image(l.blob("{}"), l.blob(name)), digest.SHA256, "1.0")
	}
	target := registry(t)
	runImport(t, openSource(t, dir), target, importer.Options{Repositories: []string{"team"}})
	require.Equal(t, []string{"team", "team/app"}, keys(contentsOf(t, target)))
	_, err := importer.New(openSource(t, dir), target, importer.Options{Repositories: []string{"nowhere"}}).Run(t.Context())
	require.ErrorContains(t, err, "no repository nowhere")
}

// writeTar packs a directory as tar does.
func writeTar(t *testing.T, dir string) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "images.tar")
	f, err := os.Create(name)
	require.NoError(t, err)
	w := tar.NewWriter(f)
	require.NoError(t, w.AddFS(os.DirFS(dir)))
	require.NoError(t, w.Close())
	require.NoError(t, f.Close())
	return name
}

// A tar archive is read without extracting it. Invalid and truncated archives are reported.
func TestImportTar(t *testing.T) {
	dir := t.TempDir()
	l := newLayout(t, dir)
	m := l.manifest(image(l.blob("{}"), l.blob(strings.Repeat("large ", 100_000))), digest.SHA256, "1.0")
	name := writeTar(t, dir)
	target := registry(t)
	report := runImport(t, openSource(t, name), target, importer.Options{As: "app"})
	require.Empty(t, report.Problems)
	require.Equal(t, m.Digest, contentsOf(t, target)["app"].Tags["1.0"])

	whole, err := os.ReadFile(name)
	require.NoError(t, err)
	for want, content := range map[string]string{
		"unpack it with gunzip first": "\x1f\x8b\x08 compressed",
		"not a complete tar archive":  string(whole[:len(whole)/2]),
		"the end marker is missing":   string(whole[:len(whole)-1024]),
		ErrNoSource.Error():           "",
	} {
		other := filetest.Temp(t, "other.tar", content)
		_, err := Open(t.Context(), other)
		require.ErrorContains(t, err, want)
	}
	_, err = Open(t.Context(), t.TempDir())
	require.ErrorIs(t, err, ErrNoSource)
}

// Storage errors abort an import, and the next run resumes it.
func TestImportResumes(t *testing.T) {
	dir := t.TempDir()
	l := newLayout(t, dir)
	for _, name := range []string{"a", "b", "c", "d", "e", "f"} {
		l.manifest(image(l.blob("{}"), l.blob(name)), digest.SHA256, name)
	}
	target := registry(t)
	ctx, stop := context.WithCancel(t.Context())
	source := &stopping{Source: openSource(t, dir), after: 9, stop: stop}
	report, err := importer.New(source, target, importer.Options{As: "app"}).Run(ctx)
	require.ErrorIs(t, err, context.Canceled)
	require.False(t, report.Complete)
	require.Empty(t, report.Problems, "an interruption is not reported as a problem of the source")
	require.Less(t, report.Total.Tags, 6)
	runImport(t, source, target, importer.Options{As: "app"})
	require.Len(t, contentsOf(t, target)["app"].Tags, 6)
}

// stopping is a Source that cancels the import after some reads.
type stopping struct {
	importer.Source
	after int64
	n     atomic.Int64
	stop  func()
}

func (s *stopping) Open(ctx context.Context, repository string, d digest.Digest) (io.ReadCloser, int64, error) {
	if s.n.Add(1) == s.after {
		s.stop()
	}
	return s.Source.Open(ctx, repository, d)
}

// For retention rules, imported tags count as pushed and pulled on the day of the import, in the
// source's order.
func TestImportForRetention(t *testing.T) {
	dir := t.TempDir()
	l := newLayout(t, dir)
	for _, name := range []string{"zz-first", "second", "aa-third"} {
		l.manifest(image(l.blob("{}"), l.blob(name)), digest.SHA256, name)
	}
	groups := kvtest.NewMem(1)
	runImport(t, openSource(t, dir), open(t, groups, images.Options{}), importer.Options{As: "app"})
	const day = 24 * time.Hour
	expired := func(after time.Duration, rule policy.Retention) (tags []string) {
		rule.Name, rule.Repositories, rule.Tags = "old", policy.Patterns{"**"}, policy.Patterns{"*"}
		s := open(t, groups, images.Options{
			Now: func() time.Time { return time.Now().Add(after) }, Rules: &policy.Rules{Retention: []policy.Retention{rule}},
		})
		require.NoError(t, gc.New(s, gc.Options{}).ApplyRetention(t.Context(), true, func(e gc.Expired) { tags = append(tags, e.Tag) }))
		return tags
	}
	require.Equal(t, []string{"zz-first"}, expired(0, policy.Retention{Newest: 2}))
	for _, rule := range []policy.Retention{{Pushed: 10 * day}, {Pulled: 10 * day}} {
		require.Empty(t, expired(9*day, rule))
		require.Len(t, expired(12*day, rule), 3)
	}
}

// "docker save" and ctr put an image's tag in one annotation and its full name in another. Images
// with the same tag must keep their separate names.
func TestImportArchiveWithOneTagTwice(t *testing.T) {
	dir := t.TempDir()
	l := newLayout(t, dir)
	add := func(tag, name string) digest.Digest {
		m := l.manifest(image(l.blob("{}"), l.blob(name)), digest.SHA256)
		l.entries[len(l.entries)-1].Annotations = map[string]string{v1.AnnotationRefName: tag, "io.containerd.image.name": name}
		return m.Digest
	}
	archive := func() string {
		l.manifest(image(l.blob("{}"), l.blob("without a tag")), digest.SHA256) // an untagged image in the same archive
		return writeTar(t, dir)
	}
	imported := func(name string) (tags map[string]digest.Digest, r *importer.Report) {
		target, tags := registry(t), make(map[string]digest.Digest)
		r = runImport(t, openSource(t, name), target, importer.Options{As: "team"})
		for repository, of := range contentsOf(t, target) {
			for tag, d := range of.Tags {
				tags[repository+":"+tag] = d
			}
		}
		return tags, r
	}

	alpine, ours := add("latest", "docker.io/library/alpine:latest"), add("1", "localhost:5000/shop/app:1")
	for _, name := range []string{dir, archive()} {
		tags, report := imported(name)
		require.Empty(t, report.Problems)
		require.Equal(t, map[string]digest.Digest{"team:latest": alpine, "team:1": ours}, tags, "as long as no image takes the tag of another")
	}
	busybox := add("latest", "docker.io/library/busybox:latest")
	for _, name := range []string{dir, archive()} {
		tags, report := imported(name)
		require.Empty(t, report.Problems)
		require.Equal(t, map[string]digest.Digest{"team/alpine:latest": alpine, "team/busybox:latest": busybox, "team/shop/app:1": ours}, tags)
	}
	add("latest", "example.com/alpine:latest")
	tags, report := imported(archive())
	require.Equal(t, alpine, tags["team/alpine:latest"])
	require.Equal(t, []string{"team/alpine:latest"}, keys(problems(report)))
	require.Contains(t, report.Problems[0].Reason, "another image in the source has the same tag")
}

// A running zot keeps unfinished copies of mirrored images next to its own images.
func TestImportFromRunningZot(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"app", "app/.sync/7f3a/app", ".trash/app"} {
		l := newLayout(t, filepath.Join(dir, name))
		l.manifest(image(l.blob("{}"), l.blob(name)), digest.SHA256, "1.0")
	}
	for _, name := range []string{dir, writeTar(t, dir)} {
		target := registry(t)
		require.Empty(t, runImport(t, openSource(t, name), target, importer.Options{}).Problems)
		require.Equal(t, []string{"app"}, keys(contentsOf(t, target)))
	}
}

// sparseTar writes the files of a layout to a tar archive. Like GNU "tar --sparse", it omits the
// zeros at the beginning of a file. Like programs on Windows, it uses backslashes in file names.
func sparseTar(t *testing.T, dir string) string {
	t.Helper()
	var all bytes.Buffer
	err := filepath.WalkDir(dir, func(path string, e os.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		content, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		name, err := filepath.Rel(dir, path)
		if err != nil {
			return err
		}
		data := bytes.TrimLeft(content, "\x00")
		var header bytes.Buffer
		err = tar.NewWriter(&header).WriteHeader(&tar.Header{Name: strings.ReplaceAll(name, "/", `\`), Size: int64(len(data)), Mode: 0o644, Format: tar.FormatGNU})
		h := header.Bytes()
		if len(data) < len(content) {
			h[156] = tar.TypeGNUSparse
			copy(h[386:], fmt.Sprintf("%011o\x00%011o\x00", len(content)-len(data), len(data)))
			copy(h[483:], fmt.Sprintf("%011o\x00", len(content)))
			copy(h[148:156], "        ")
			sum := 0
			for _, b := range h {
				sum += int(b)
			}
			copy(h[148:], fmt.Sprintf("%06o\x00 ", sum))
		}
		all.Write(h)
		all.Write(data)
		all.Write(make([]byte, (512-len(data)%512)%512))
		return err
	})
	require.NoError(t, err)
	all.Write(make([]byte, 1024))
	return filetest.Temp(t, "sparse.tar", all.Bytes())
}

func TestImportSparseTar(t *testing.T) {
	dir := t.TempDir()
	app := newLayout(t, filepath.Join(dir, "app"))
	hole := strings.Repeat("\x00", 5000)
	app.manifest(image(app.blob("{}"), app.blob(hole+"first"), app.blob(hole+"second"), app.blob("whole")), digest.SHA256, "1.0")
	index := filepath.Join(dir, "app", "index.json")
	text, err := os.ReadFile(index)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(index, append([]byte("\ufeff"), text...), 0o600)) // some editors add a byte-order mark
	target := registry(t)
	report := runImport(t, openSource(t, sparseTar(t, dir)), target, importer.Options{Verify: true})
	require.Empty(t, report.Problems)
	require.Contains(t, contentsOf(t, target)["app"].Tags, "1.0")
}

// The order survives an export and an import, even with repeated pushes and with more tags than
// an import sets one by one.
func TestImportKeepsOrderOfManyTags(t *testing.T) {
	longtest.Skip(t)
	s := registry(t)
	p := pusher{t, s, "app"}
	m := image(p.blob("{}"), p.blob("layer"))
	for i := range 60 {
		p.put(m, fmt.Sprint("v", i+1))
	}
	p.put(m, "v7")
	for i := range 1000 {
		p.put(m, fmt.Sprint("ci-", i))
	}
	groups := kvtest.NewMem(1)
	runImport(t, openSource(t, runExport(t, s, t.TempDir(), ExportOptions{}).Path), open(t, groups, images.Options{}), importer.Options{})
	rule := policy.Retention{Name: "releases", Repositories: policy.Patterns{"**"}, Tags: policy.Patterns{"v*"}, Newest: 3}
	later := open(t, groups, images.Options{
		Now: func() time.Time { return time.Now().Add(48 * time.Hour) }, Rules: &policy.Rules{Retention: []policy.Retention{rule}},
	})
	var expired []string
	require.NoError(t, gc.New(later, gc.Options{}).ApplyRetention(t.Context(), true, func(e gc.Expired) { expired = append(expired, e.Tag) }))
	require.Len(t, expired, 57)
	for _, kept := range []string{"v7", "v60", "v59"} {
		require.NotContains(t, expired, kept)
	}
}

func TestImportTrustsNoScanResult(t *testing.T) {
	s := registry(t)
	scanned := pusher{t, s, "prod/app"}.image("layer", nil, "1")
	_, err := scans.New(s).Put(t.Context(), "prod/app", scanned.Digest, &scan.Report{Scanner: "test 1"})
	require.NoError(t, err)

	target := open(t, kvtest.NewMem(1), images.Options{})
	runImport(t, openSource(t, runExport(t, s, t.TempDir(), ExportOptions{}).Path), target, importer.Options{})
	result, err := scans.New(target).Result(t.Context(), "prod/app", scanned.Digest)
	require.NoError(t, err)
	require.Nil(t, result.Summary)
}
