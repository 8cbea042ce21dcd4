package main

import (
	"bytes"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func TestStopBacksUpTheLastPushOrSaysSo(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	const warning = `the bucket may lack the last changes; run \"bucket sync\"`
	for name, tc := range map[string]struct {
		fault func(*s3test.Server)
		logs  []string
	}{
		"healthy": {func(*s3test.Server) {}, []string{"the bucket has all changes"}},
		"denied":  {func(s *s3test.Server) { s.Refuse(http.StatusForbidden, "AccessDenied") }, []string{warning, "is denied"}},
		"stalled": {func(s *s3test.Server) {
			s.Intercept(func(_ http.ResponseWriter, r *http.Request) bool {
				if r.Method != http.MethodPut || !strings.Contains(r.URL.Path, "/blobs/") {
					return false
				}
				_, _ = io.Copy(io.Discard, r.Body)
				<-r.Context().Done()
				return true
			})
		}, []string{warning, "pending_blobs=2", "bucket.stoptimeout (3s)"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fake := s3test.NewServer(t)
			site := clitest.NewBucketSite(t, fake)
			var log bytes.Buffer
			site.Log = slog.NewTextHandler(&log, nil)
			if name == "stalled" {
				site.Configure("bucket: {", "bucket: {stoptimeout: 3s, ")
			}
			p := site.Serve()
			site.Run(0, "bucket sync")
			tc.fault(fake)
			app := p.Image("shop/app", "1.0", "anna", "the app", nil)
			site.Stop()
			for _, want := range tc.logs {
				require.Contains(t, log.String(), want)
			}

			fake.Intercept(nil)
			if name != "healthy" {
				site.Run(0, "bucket sync")
			}
			restored := clitest.NewBucketSite(t, fake)
			restored.Run(0, "restore s3://images/production --drill")
			restored.Serve()
			restored.RequireImage("shop/app:1.0", app, "the app")
		})
	}
}
