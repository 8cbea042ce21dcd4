package server_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

const emptyManifest = `{"schemaVersion":2,"mediaType":"application/vnd.oci.image.manifest.v1+json",` +
	`"config":{"mediaType":"application/vnd.oci.empty.v1+json","digest":"sha256:44136fa355b3678a1146ad16f7e8649e94fb4fc21fe77e8310c060f61caaff8a","size":2},"layers":[]}`

// The terminal shows one line per push or pull, however many requests the push or pull takes. It
// also shows what a shutdown is waiting for. Expected 404s are not shown.
func TestShowPushes(t *testing.T) {
	_, shown := capture(t)
	s := configFile{elliptics: oneGroup(t), http: "draintimeout: 1m", more: "log: {level: warn, accesslog: {formatter: summary}}"}.load(t)
	server := servertest.New(t, s, log)
	r := runServer(t, server)

	anonymous(t).Do("HEAD", r.url+"/v2/hello/blobs/"+digestOf([]byte("{}")), nil)
	pushBlob(t, r.url, []byte("{}"))
	kind := []string{"Content-Type", "application/vnd.oci.image.manifest.v1+json"}
	anonymous(t).Expect(http.StatusCreated, "PUT", r.url+"/v2/hello/manifests/1", []byte(emptyManifest), kind...)
	requireSoon(t, func() bool { return strings.Count(shown.String(), "\n") == 1 }, "a push is not shown")
	require.Regexp(t, `^\d\d:\d\d:\d\d  pushed hello:1  \d+ B in [\d.]+m?s from 127\.0\.0\.1\n$`, shown.String())

	// A pause of one second would end a pull, unless another request of the client is still in
	// progress.
	feed, answered := startPatch(t, startUpload(t, r.url))
	anonymous(t).Do("HEAD", r.url+"/v2/hello/manifests/1", nil)
	anonymous(t).Do("GET", r.url+"/v2/hello/manifests/"+digestOf([]byte(emptyManifest)), nil)
	anonymous(t).Do("GET", r.url+"/v2/hello/blobs/"+digestOf([]byte("{}")), nil)
	require.NoError(t, feed.Close())
	<-answered
	requireSoon(t, func() bool { return strings.Count(shown.String(), "\n") == 2 }, "a pull is not shown")
	require.Regexp(t, `\n\d\d:\d\d:\d\d  pulled hello:1  \d+ B in [\d.]+m?s from 127\.0\.0\.1\n$`, shown.String())

	// skopeo resolves the tag, and then deletes the manifest by digest.
	feed, answered = startPatch(t, startUpload(t, r.url))
	anonymous(t).Do("GET", r.url+"/v2/hello/manifests/1", nil)
	anonymous(t).Expect(http.StatusAccepted, "DELETE", r.url+"/v2/hello/manifests/"+digestOf([]byte(emptyManifest)), nil)
	anonymous(t).Do("DELETE", r.url+"/v2/hello/manifests/1", nil) // 404
	requireSoon(t, func() bool { return strings.Contains(shown.String(), "deleted") }, "a deletion is not shown")
	require.Regexp(t, `\n\d\d:\d\d:\d\d  deleted hello@sha256:[0-9a-f]{12} from 127\.0\.0\.1\n$`, shown.String())

	// Stop the registry during the upload.
	_, err := feed.Write(make([]byte, 100_000))
	require.NoError(t, err)
	r.Interrupt()
	requireSoon(t, func() bool {
		return strings.Contains(shown.String(), "waiting for 1 requests (1 uploads, 0 downloads)")
	}, "the requests that delay the shutdown are not shown")
	require.NoError(t, feed.Close())
	<-answered
	r.stop()
	require.Equal(t, 1, strings.Count(shown.String(), "pulled"), "a deletion is not shown as a pull")
	require.NotContains(t, shown.String(), "msg=request", "each request is shown once")
}

func TestSummarySaysWhetherAPullNeededUpstream(t *testing.T) {
	_, shown := capture(t)
	upstream := configFile{more: "log: {accesslog: {disabled: true}}"}.start(t)
	image := clientAs(t, upstream.url, "").Push("team/app", registrytest.Image("layer"), "1")
	cache := configFile{more: "log: {accesslog: {formatter: summary}}\nmirror: {registries: [{name: hub.test, url: '" + upstream.url + "'}]}"}.start(t)
	for _, note := range []string{"(fetched upstream)", "(cached)"} {
		clientAs(t, cache.url, "").Pull("hub.test/team/app", "1", image)
		requireSoon(t, func() bool { return strings.HasSuffix(shown.String(), note+"\n") }, "the pull lacks the note "+note)
	}
	own := clientAs(t, cache.url, "").Push("own/app", registrytest.Image("own layer"), "1")
	clientAs(t, cache.url, "").Pull("own/app", "1", own)
	requireSoon(t, func() bool { return strings.Contains(shown.String(), "pulled own/app:1") }, "the pull is not shown")
	require.Regexp(t, `pulled own/app:1 .* from [\d.]+\n`, shown.String(), "a pushed image is not cached")
	anonymous(t).Expect(http.StatusOK, "HEAD", cache.url+"/v2/hub.test/team/app/manifests/1", nil)
	requireSoon(t, func() bool { return strings.Contains(shown.String(), "checked hub.test/team/app:1") }, "a pull of an image that the client has is not shown")
}
