package export

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/importer"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestExportSince(t *testing.T) {
	for _, suffix := range []string{"", ".tar"} {
		s, dir := registry(t), t.TempDir()
		export := func(name, since string) *ExportReport {
			opt := ExportOptions{Verify: true}
			if since != "" {
				var err error
				opt.Since, err = ReadBase(t.Context(), filepath.Join(dir, since+suffix), filepath.Join(dir, name+suffix))
				require.NoError(t, err)
			}
			opt.DryRun = true
			dry := runExport(t, s, "", opt)
			opt.DryRun = false
			report := runExport(t, s, filepath.Join(dir, name+suffix), opt)
			require.Empty(t, report.Problems)
			require.Equal(t, dry.ExportCounts, report.ExportCounts)
			return report
		}
		app := pusher{t, s, "app"}
		app.image("first", nil, "1")
		export("week1", "")
		app.put(registrytest.IndexOf(app.image("second", nil)), "2")
		pusher{t, s, "copy"}.image("first", nil, "1")
		second := export("week2", "week1")
		require.Equal(t, []int{1, 2}, []int{second.Blobs, second.Omitted})
		app.image("third", nil, "3")
		third := export("week3", "week2")
		require.Equal(t, []int{1, 3}, []int{third.Blobs, third.Omitted}, "the blobs that week2 left out are left out again")

		target := registry(t)
		apply := func(name string) map[string]string {
			return problems(runImport(t, openSource(t, filepath.Join(dir, name+suffix)), target, importer.Options{Verify: true}))
		}
		require.Contains(t, apply("week3")["app:1"], "it is in the earlier export week1"+suffix+" of 20")
		require.Empty(t, contentsOf(t, target))
		require.Empty(t, apply("week1"))
		require.Contains(t, apply("week3")["app:2"], "it is in the earlier export week2"+suffix)
		require.Equal(t, []string{"1", "3"}, keys(contentsOf(t, target)["app"].Tags), "an incomplete index gets no tag")
		require.Empty(t, apply("week2"))
		require.Empty(t, apply("week3"))
		require.Equal(t, contentsOf(t, s), contentsOf(t, target))
	}
}

func TestIncrementalImportAfterCleanup(t *testing.T) {
	s, target, dir := registry(t), registry(t), t.TempDir()
	var weeks []importer.Source
	export := func() importer.Source {
		name, opt := filepath.Join(dir, fmt.Sprint("week", len(weeks))), ExportOptions{}
		if len(weeks) > 0 {
			var err error
			opt.Since, err = ReadBase(t.Context(), filepath.Join(dir, fmt.Sprint("week", len(weeks)-1)), name)
			require.NoError(t, err)
		}
		weeks = append(weeks, openSource(t, runExport(t, s, name, opt).Path))
		return weeks[len(weeks)-1]
	}
	app := pusher{t, s, "app"}
	old := app.image("first", nil, "1", "latest")
	require.Empty(t, runImport(t, export(), target, importer.Options{}).Problems)
	require.NoError(t, imagestest.DeleteManifest(t.Context(), target, "app", old.Digest, ""))
	rec, err := target.DB().Records().Read(t.Context(), db.BlobKey(digest.FromString("first")))
	require.NoError(t, err)
	_, err = target.DB().SetState(t.Context(), rec, format.StateQuarantined, 1)
	require.NoError(t, err)

	app.image("second", nil, "2", "latest")
	report := runImport(t, export(), target, importer.Options{})
	require.Empty(t, report.Problems)
	require.Equal(t, []string{"app:1 is skipped, because its image was deleted here after an earlier import"}, report.Notes)

	// A new tag needs the old image, and the advice restores it without moving other tags.
	app.image("first", nil, "rollback")
	latest := export()
	for range 2 {
		failed := problems(runImport(t, latest, target, importer.Options{}))
		require.Equal(t, []string{"app:rollback"}, keys(failed))
		require.Regexp(t, "earlier export week0 .* with --no-tags", failed["app:rollback"])
	}
	before := contentsOf(t, target)["app"].Tags
	require.Empty(t, runImport(t, weeks[0], target, importer.Options{NoTags: true}).Problems)
	require.Equal(t, before, contentsOf(t, target)["app"].Tags)
	require.Empty(t, runImport(t, latest, target, importer.Options{}).Problems)
	require.Equal(t, keys(contentsOf(t, s)["app"].Tags), keys(contentsOf(t, target)["app"].Tags))
}

func TestDirectoryAroundExportIsRefused(t *testing.T) {
	s, dir := registry(t), t.TempDir()
	pusher{t, s, "shop/app"}.image("a layer", nil, "1")
	runExport(t, s, filepath.Join(dir, "backup"), ExportOptions{})
	_, err := Open(t.Context(), dir)
	require.ErrorContains(t, err, `contains one in "backup"`)
}

func TestBaseMustBeAnExport(t *testing.T) {
	_, err := ReadBase(t.Context(), newLayout(t, t.TempDir()).dir, "new.tar")
	require.ErrorContains(t, err, "is not a complete export")
}

func TestExportKeepsItsBase(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, base := range []string{"base", "base.tar"} {
		runExport(t, registry(t), base, ExportOptions{})
		require.NoError(t, os.Symlink(base, "link-"+base))
		absolute, err := filepath.Abs(base)
		require.NoError(t, err)
		for _, other := range []string{base, absolute, "link-" + base, "missing/../" + base} {
			_, err := ReadBase(t.Context(), base, other)
			require.ErrorContains(t, err, "would replace", other)
			_, err = ReadBase(t.Context(), other, base)
			require.ErrorContains(t, err, "would replace", other)
		}
	}
}

func TestExportKeepsTheBasesOfItsBase(t *testing.T) {
	t.Chdir(t.TempDir())
	s := registry(t)
	pusher{t, s, "app"}.image("a layer", nil, "1")
	runExport(t, s, "week1.tar", ExportOptions{})
	base, err := ReadBase(t.Context(), "week1.tar", "week2.tar")
	require.NoError(t, err)
	runExport(t, s, "week2.tar", ExportOptions{Since: base})
	_, err = ReadBase(t.Context(), "week2.tar", "week1.tar")
	require.ErrorContains(t, err, "would replace week1.tar")

	require.NoError(t, os.Rename("week1.tar", "renamed.tar"))
	_, err = ReadBase(t.Context(), "week2.tar", "renamed.tar")
	require.ErrorContains(t, err, "would replace renamed.tar")
	runExport(t, registry(t), "week1.tar", ExportOptions{})
	_, err = ReadBase(t.Context(), "week2.tar", "week1.tar")
	require.NoError(t, err, "an unrelated export may be replaced")
}

func TestExportSinceCopiesTruncatedBlob(t *testing.T) {
	s := registry(t)
	pusher{t, s, "app"}.image("a layer", nil, "1")
	dir := runExport(t, s, t.TempDir(), ExportOptions{}).Path
	file := filepath.Join(dir, "app", blobPath(digest.FromString("a layer")))
	require.NoError(t, os.Chmod(file, 0o600))
	for _, size := range []int64{3, 0} {
		require.NoError(t, os.Truncate(file, size))
		base, err := ReadBase(t.Context(), dir, "new.tar")
		require.NoError(t, err)
		report := runExport(t, s, "", ExportOptions{Since: base, DryRun: true})
		require.Equal(t, []int{1, 1}, []int{report.Blobs, report.Omitted})
	}
}

func TestImportOfOlderExportWarns(t *testing.T) {
	s, target := registry(t), registry(t)
	var weeks []importer.Source
	for _, layer := range []string{"a", "b", "c", "a"} {
		pusher{t, s, "app"}.image(layer, nil, "latest")
		weeks = append(weeks, openSource(t, runExport(t, s, t.TempDir(), ExportOptions{}).Path))
	}
	previous := 0
	for _, week := range []int{0, 2, 1, 0, 2, 3} { // The last step is a rollback in the source itself.
		for _, dryRun := range []bool{true, false} {
			report := runImport(t, weeks[week], target, importer.Options{DryRun: dryRun})
			require.Empty(t, report.Problems)
			require.Equal(t, 1, report.Total.Tags)
			if week < previous {
				require.Len(t, report.Notes, 1)
				require.Contains(t, report.Notes[0], "app:latest moves back")
			} else {
				require.Empty(t, report.Notes)
			}
		}
		previous = week
	}
}

func TestImportRefusesFollowedRepository(t *testing.T) {
	s, target := registry(t), registry(t)
	pusher{t, s, "app"}.image("a layer", nil, "latest")
	source := openSource(t, runExport(t, s, t.TempDir(), ExportOptions{}).Path)
	owner, err := target.Owner(t.Context(), "app")
	require.NoError(t, err)
	owner.Source, owner.Repository = "hq", "app"
	require.NoError(t, target.SetOwner(t.Context(), "app", owner))
	for _, dryRun := range []bool{true, false} {
		report := runImport(t, source, target, importer.Options{DryRun: dryRun})
		require.Contains(t, problems(report)["app"], "follow promote hq")
		require.Equal(t, importer.RepositoryReport{}, report.Total)
	}
	_, err = target.Blob(t.Context(), "app", digest.FromString("a layer"))
	require.ErrorIs(t, err, images.ErrBlobUnknown)
}
