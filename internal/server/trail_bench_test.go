package server_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// BenchmarkTrail reports the speed of small pulls and pushes with a login, relative to a registry
// that keeps no trail. It calls the handlers directly, and sends only the manifest, so that neither
// the network nor the layers dilute the cost. A registry records only 200,000 pulls of a user.
func BenchmarkTrail(b *testing.B) {
	type site struct {
		*running
		token string
	}
	var sites []site
	for _, keep := range []string{"0", "365d"} {
		log := "log: {level: error, accesslog: {disabled: true}, keep: " + keep + "}"
		r := configFile{more: loginsOf(b, "lea") + trailRules + log}.start(b)
		r.pushAs("lea", "app", "0", http.StatusCreated)
		sites = append(sites, site{r, tokenFor(b, r.url, "lea", "repository:app:pull,push")})
	}
	hosts := 0 // keeps the addresses new with -count
	for name, request := range map[string]func(i int) *http.Request{
		"repeated pull": func(int) *http.Request { return httptest.NewRequest("GET", "/v2/app/manifests/0", nil) },
		"first pull": func(int) *http.Request {
			hosts++
			r := httptest.NewRequest("GET", "/v2/app/manifests/0", nil)
			r.RemoteAddr = fmt.Sprintf("10.%d.%d.%d:1", hosts>>16&255, hosts>>8&255, hosts&255)
			return r
		},
		"push": func(i int) *http.Request {
			return httptest.NewRequest("PUT", fmt.Sprint("/v2/app/manifests/", 1+i), strings.NewReader(string(registrytest.EmptyIndex(fmt.Sprint(i)).Content)))
		},
	} {
		b.Run(name, func(b *testing.B) {
			var took [2][]time.Duration
			for i := 0; b.Loop(); i++ {
				for _, n := range []int{i % 2, 1 - i%2} {
					r, w := request(i), httptest.NewRecorder()
					r.Host = "localhost"
					r.Header.Set("Authorization", "Bearer "+sites[n].token)
					began := time.Now()
					sites[n].Handler().ServeHTTP(w, r)
					took[n] = append(took[n], time.Since(began))
					require.Less(b, w.Code, 300)
				}
			}
			median := func(list []time.Duration) float64 { return float64(slices.Sorted(slices.Values(list))[len(list)/2]) }
			b.ReportMetric(median(took[1])/1000, "µs")
			b.ReportMetric(median(took[0])/median(took[1]), "relative")
		})
	}
}
