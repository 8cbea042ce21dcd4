package repotest

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// tableRow returns the other cells of the first table row that begins with the given cell.
func tableRow(t *testing.T, page, firstCell string) []string {
	t.Helper()
	row := regexp.MustCompile(`(?m)^\| ` + regexp.QuoteMeta(firstCell) + ` \| (.*) \|$`).FindStringSubmatch(page)
	require.NotNil(t, row, "no row begins with %q", firstCell)
	return strings.Split(row[1], " | ")
}

// The README's ratios of throughput follow from the measurements in the reference.
func TestReadmeAgreesWithMeasuredThroughput(t *testing.T) {
	readme := filetest.Read(t, "../../README.md")
	_, reference, _ := strings.Cut(filetest.Read(t, "../../docs/reference/performance.md"), "\n## Throughput\n")
	const single, cluster, distribution, zot = 0, 1, 3, 4 // the columns in the reference
	workloads := []string{
		"push 128 MiB, MiB/s", "first pull of 128 MiB, MiB/s", "repeated pull of 128 MiB, MiB/s",
		"pushes of small images per second, 8 clients", "pulls of small images per second, 8 clients",
	}
	measured := func(workload string, column int) float64 {
		value, err := strconv.ParseFloat(strings.ReplaceAll(tableRow(t, reference, workload)[column], ",", ""), 64)
		require.NoError(t, err)
		return value
	}
	for server, column := range map[string]int{"single server": single, "cluster of three": cluster, "zot 2.1.24": zot} {
		var want []string
		for _, workload := range workloads {
			want = append(want, fmt.Sprintf("%.1f×", measured(workload, column)/measured(workload, distribution)))
		}
		assert.Equal(t, want, tableRow(t, readme, server), server)
	}
}
