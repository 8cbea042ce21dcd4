package backup

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestExportSince(t *testing.T) {
	for _, suffix := range []string{"", ".tar"} {
		s, dir := registry(t), t.TempDir()
		export := func(name, since string) *ExportReport {
			opt := ExportOptions{Verify: true}
			if since != "" {
				var err error
				opt.Since, err = ReadBase(t.Context(), filepath.Join(dir, since+suffix))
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
		app.put(indexOf(app.image("second", nil)), "2")
		pusher{t, s, "copy"}.image("first", nil, "1")
		second := export("week2", "week1")
		require.Equal(t, []int{1, 2}, []int{second.Blobs, second.Omitted})
		app.image("third", nil, "3")
		third := export("week3", "week2")
		require.Equal(t, []int{1, 3}, []int{third.Blobs, third.Omitted}, "the blobs that week2 left out are left out again")

		target := registry(t)
		apply := func(name string) map[string]string {
			return problems(runImport(t, openSource(t, filepath.Join(dir, name+suffix)), target, ImportOptions{Verify: true}))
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

func TestBaseMustBeAnExport(t *testing.T) {
	_, err := ReadBase(t.Context(), newLayout(t, t.TempDir()).dir)
	require.ErrorContains(t, err, "is not a complete export")
}
