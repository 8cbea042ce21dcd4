package server_test

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// BenchmarkToken measures the overhead of tokens on Docker-style pulls. It alternates between no
// authentication, a reused token, and a new token for each pull. Fetching a token costs one extra
// request, regardless of the image's size.
func BenchmarkToken(b *testing.B) {
	for _, layer := range []int{1 << 10, 1 << 20, 16 << 20} {
		b.Run(fmt.Sprintf("layers=3x%dKiB", layer>>10), func(b *testing.B) {
			content := [][]byte{random(layer), random(layer), random(layer)}
			open := configFile{elliptics: oneGroup(b)}.start(b).url
			closed := configFile{elliptics: oneGroup(b), more: fmt.Sprintf(accessRules, passwords(b, "alice", "bob"))}.start(b).url
			for _, url := range []string{open, closed} {
				pushImage(b, url, "alice", "shop/app", "v1")
				for _, c := range content {
					as(b, "alice").Expect(http.StatusCreated, "POST", url+"/v2/shop/app/blobs/uploads/?digest="+digestOf(c), c)
				}
			}
			kept := tokenFor(b, closed, "bob", "repository:shop/app:pull")
			ways := []func(){
				func() { pull(b, open, "", content) },
				func() { pull(b, closed, kept, content) },
				func() { pull(b, closed, tokenFor(b, closed, "bob", "repository:shop/app:pull"), content) },
			}
			took := make([][]time.Duration, len(ways))
			for i := range b.N {
				for j := range ways {
					way := (i + j) % len(ways)
					began := time.Now()
					ways[way]()
					took[way] = append(took[way], time.Since(began))
				}
			}
			median := func(way int) float64 {
				slices.Sort(took[way])
				return took[way][len(took[way])/2].Seconds()
			}
			b.ReportMetric(1000*median(0), "ms/open")
			b.ReportMetric(1000*median(1), "ms/token")
			b.ReportMetric(1000*median(2), "ms/fetched")
			b.ReportMetric(100*(median(1)/median(0)-1), "%slower")
		})
	}
}

// pull pulls an image. It sends the token, unless the token is "".
func pull(b *testing.B, url, token string, layers [][]byte) {
	header := []string{"Authorization", "Bearer " + token}
	if token == "" {
		header = nil
	}
	anonymous(b).Do("GET", url+"/v2/", nil, header...)
	anonymous(b).Do("HEAD", url+"/v2/shop/app/manifests/v1", nil, header...)
	anonymous(b).Do("GET", url+"/v2/shop/app/manifests/v1", nil, header...)
	for _, layer := range layers {
		r, err := http.NewRequest("GET", url+"/v2/shop/app/blobs/"+digestOf(layer), nil)
		require.NoError(b, err)
		if token != "" {
			r.Header.Set(header[0], header[1])
		}
		resp, err := http.DefaultClient.Do(r)
		require.NoError(b, err)
		n, err := io.Copy(io.Discard, resp.Body)
		require.NoError(b, err)
		require.NoError(b, resp.Body.Close())
		require.Equal(b, int64(len(layer)), n)
	}
}
