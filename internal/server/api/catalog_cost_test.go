package api

import (
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"
)

func TestCatalogChecksFewNamesBeyondItsPage(t *testing.T) {
	var checks atomic.Int32
	visible := func(name string) bool {
		checks.Add(1)
		return name >= "r05"
	}
	g := newRegistry(t, func(o *Options) {
		o.Authorize = func(*http.Request, []Access) (Grant, error) { return Grant{Visible: visible}, nil }
	})
	for i := range 40 {
		name := fmt.Sprintf("r%02d", i)
		g.push(name, "v", g.image(name), v1.MediaTypeImageManifest)
	}
	checks.Store(0)
	a := g.do("GET", "/v2/_catalog?n=2", nil)
	require.JSONEq(t, `{"repositories":["r05","r06"]}`, a.Text())
	require.Contains(t, next(t, a), "last=r06")
	require.Less(t, checks.Load(), int32(16))
}
