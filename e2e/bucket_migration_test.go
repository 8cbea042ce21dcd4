//go:build e2e

package e2e

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// import reads the objects that Distribution's own s3 driver has written.
func TestBucketOfDistribution(t *testing.T) {
	t.Parallel()
	distribution := program(t, "distribution")
	forEachS3Server(t, func(t *testing.T, s *s3Server) {
		old := &process{addr: "127.0.0.1:" + freePort(t)}
		config := filetest.Temp(t, "config.yml", fmt.Sprintf(`version: 0.1
http: {addr: %q}
storage:
  delete: {enabled: true}
  s3: {bucket: %s, rootdirectory: /production, regionendpoint: "http://%s", forcepathstyle: true, region: %s, accesskey: %q, secretkey: %q}
`, old.addr, bucketName, s.addr, s.region, s.permanent.id, s.permanent.secret))
		env := []string{"OTEL_TRACES_EXPORTER=none", "AWS_EC2_METADATA_DISABLED=true"}
		runServer(t, env, old.url("/v2/"), http.StatusOK, distribution, "serve", config)

		replaced, deleted := newTaggedImage("shop/app", "1.0", 1000), newTaggedImage("shop/app", "deleted", 1000)
		kept := []taggedImage{
			newTaggedImage("shop/app", "1.0", 1000, multipartSize), newTaggedImage("shop/app/debug", "1.0", 1000), newTaggedImage("shop", "latest", 1),
		}
		for _, i := range append([]taggedImage{replaced, deleted}, kept...) {
			require.NoError(t, i.push(old.addr))
		}
		deleted.tag, replaced.tag = deleted.digest, replaced.digest
		old.api(t).Expect(http.StatusAccepted, http.MethodDelete, deleted.manifestURL(old.addr), nil)
		_, err := beginUpload(old, "shop/unfinished")
		require.NoError(t, err)
		verify := signWithCosign(t, old.addr, kept[0])

		data := t.TempDir()
		p := serve(t, "--data", data)
		t.Log(must(t, s.env(s.reader), "elliptics-registry", "import", "--data", data, bucketURL))
		requireImages(t, p, append(kept, replaced)...)
		require.NoError(t, verify(p.addr, kept[0]))
		p.api(t).Expect(http.StatusNotFound, http.MethodGet, "/v2/shop/app/manifests/"+deleted.digest, nil)
		catalog := p.api(t).Do(http.MethodGet, "/v2/_catalog", nil).Text()
		require.JSONEq(t, `{"repositories": ["shop", "shop/app", "shop/app/debug"]}`, catalog)
	})
}
