package server_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

const rules = `
policy:
  immutable:
    - {name: releases, repositories: ["**"], tags: ["v*"]}
  quotas:
    - {name: few tags, repositories: [hello], tags: 4}
`

// smallManifest returns a manifest that references an existing blob and is unique for each n.
func smallManifest(config []byte, n int) []byte {
	return fmt.Appendf(nil, `{"schemaVersion":2,"mediaType":"application/vnd.oci.image.manifest.v1+json","config":{"mediaType":"application/vnd.oci.image.config.v1+json","digest":%q,"size":%d},"layers":[],"annotations":{"n":"%d"}}`,
		digestOf(config), len(config), n)
}

func putTag(t *testing.T, registry, tag string, manifest []byte) (status int, code, message string) {
	t.Helper()
	resp := anonymous(t).Do("PUT", registry+"/v2/hello/manifests/"+tag, manifest, "Content-Type", manifestType)
	var body struct {
		Errors []struct{ Code, Message string }
	}
	if json.Unmarshal(resp.Content, &body) == nil && len(body.Errors) > 0 {
		code, message = body.Errors[0].Code, body.Errors[0].Message
	}
	return resp.StatusCode, code, message
}

// Fifty clients of two registries on three groups race to set one immutable tag, and to set more
// tags than the quota allows.
func TestRulesWithRacingClients(t *testing.T) {
	longtest.SkipConcurrent(t)
	t.Parallel()
	c := ellipticstest.Start(t, 1, 2, 3)
	var registries []string
	for range 2 {
		registries = append(registries, configFile{elliptics: onCluster(c, 1, 2, 3), more: rules}.start(t).url)
	}
	blob := []byte("{}")
	pushBlob(t, registries[0], blob)
	var mu sync.Mutex
	released := make(map[int]int) // response counts by status
	tagged := 0
	var running sync.WaitGroup
	for i := range 50 {
		running.Go(func() {
			status, code, message := putTag(t, registries[i%2], "v1", smallManifest(blob, i))
			mu.Lock()
			defer mu.Unlock()
			if released[status]++; status == http.StatusForbidden {
				if code != "DENIED" || !strings.Contains(message, "releases") && !strings.Contains(message, "few tags") {
					t.Errorf("403 says %s: %s", code, message)
				}
			}
		})
		running.Go(func() {
			if status, _, _ := putTag(t, registries[i%2], fmt.Sprint("t", i), smallManifest(blob, 99)); status == http.StatusCreated {
				mu.Lock()
				defer mu.Unlock()
				tagged++
			}
		})
	}
	running.Wait()
	require.Equal(t, 50, released[http.StatusCreated]+released[http.StatusForbidden], "%v", released)
	require.LessOrEqual(t, released[http.StatusCreated], 1)
	require.LessOrEqual(t, tagged+released[http.StatusCreated], 4)
	b := anonymous(t).Do("GET", registries[1]+"/v2/hello/tags/list", nil).Content
	list := registrytest.Decode[struct{ Tags []string }](t, b)
	require.LessOrEqual(t, len(list.Tags), 4, "%s", b)
}

func TestReloadOfRules(t *testing.T) {
	t.Parallel()
	r := configFile{elliptics: oneGroup(t), more: rules}.start(t)
	blob := []byte("{}")
	pushBlob(t, r.url, blob)
	put := func(tag string, n int) int {
		status, _, _ := putTag(t, r.url, tag, smallManifest(blob, n))
		return status
	}
	require.Equal(t, http.StatusCreated, put("v1", 1))
	require.Equal(t, http.StatusForbidden, put("v1", 2))
	b := anonymous(t).Expect(http.StatusMethodNotAllowed, "DELETE", r.url+"/v2/hello/manifests/v1", nil).Text()
	require.Contains(t, b, `rule \"releases\"`)
	anonymous(t).Expect(http.StatusMethodNotAllowed, "DELETE", r.url+"/v2/hello/manifests/"+digestOf(smallManifest(blob, 1)), nil)

	servertest.Edit(t, r.file, "immutable:", "imutable:")
	require.ErrorContains(t, r.Reload(), "policy.imutable: unknown key; did you mean immutable?")
	require.Equal(t, http.StatusForbidden, put("v1", 2), "a bad file changes nothing")
	servertest.Edit(t, r.file, "imutable:", "immutable:")
	r.reloadWith(`tags: ["v*"]`, `tags: ["w*"]`)
	require.Equal(t, http.StatusCreated, put("v1", 2))
}

// Requests refused by a policy are in the audit log, with the reason.
func TestRefusalsAreAudited(t *testing.T) {
	t.Parallel()
	r := configFile{elliptics: oneGroup(t), audit: true, more: rules}.start(t)
	blob := []byte("{}")
	pushBlob(t, r.url, blob)
	for n, want := range []int{http.StatusCreated, http.StatusForbidden} {
		status, _, _ := putTag(t, r.url, "v1", smallManifest(blob, n))
		require.Equal(t, want, status)
	}
	anonymous(t).Expect(http.StatusMethodNotAllowed, "DELETE", r.url+"/v2/hello/manifests/v1", nil)
	text := filetest.Read(t, r.audit)
	var got []string
	for line := range strings.Lines(text) {
		a := registrytest.Decode[access.Record](t, line)
		require.Equal(t, "hello", a.Repository)
		require.Equal(t, []string{"v1"}, a.Tags)
		require.Equal(t, a.Denied, strings.Contains(a.Reason, `rule "releases"`), a.Reason)
		got = append(got, fmt.Sprint(a.Action, " ", a.Denied))
	}
	require.Equal(t, []string{"push false", "push true", "delete true"}, got)
}
