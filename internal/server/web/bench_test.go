package web

import (
	"flag"
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

var layers = flag.Int("layers", 1, "`number` of layers of each image of BenchmarkPages")

// BenchmarkPages requests each page of a registry with 10,000 repositories, one of which has
// 100,000 tags. With -layers 100 there are a million blobs.
func BenchmarkPages(b *testing.B) {
	if testing.Short() {
		b.Skip("it pushes for 20 seconds")
	}
	s := newOldSite(b)
	commands := slices.Repeat([]string{"COPY"}, *layers)
	for i := range 10_000 {
		s.ago.Store(int64(time.Duration(10_000-i) * 10 * time.Minute)) // pushed in the last ten weeks
		contents := make([][]byte, *layers)
		for j := range contents {
			contents[j] = fmt.Append(nil, i, "/", j)
		}
		s.image(fmt.Sprintf("team-%d/service-%d", i%100, i), "ci", amd64, commands, contents, "1")
	}
	s.ago.Store(0)
	for i := range 400 {
		tags := make([]string, 250)
		for j := range tags {
			tags[j] = fmt.Sprintf("1.%d.%d", i, j)
		}
		s.image("team-1/many", "ci", amd64, []string{"COPY"}, [][]byte{fmt.Append(nil, "many", i)}, tags...)
	}
	require.Eventually(b, func() bool {
		var v Repositories
		s.view("/ui/", &v)
		return !v.Incomplete
	}, 10*time.Minute, time.Second)
	for _, path := range []string{
		"/ui/", "/ui/?q=service-77", "/ui/?sort=size&page=100", "/ui/repository/team-1/many", "/ui/repository/team-1/many?sort=version&page=7",
		"/ui/repository/team-1/many?q=.99", "/ui/image/team-1/many:1.1.1", "/ui/deleted", "/ui/space", "/ui/delete?repository=team-1/many&tag=1.1.1&tag=1.1.2",
	} {
		s.get(path)
		b.Run(path, func(b *testing.B) {
			for b.Loop() {
				s.expect(http.StatusOK, path)
			}
		})
	}
}
