package main

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/porttest"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/exceptions"
	"github.com/elliptics-registry/elliptics-registry/internal/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web"
)

const (
	prodApp       = "/v2/prod/app/"
	worldPassword = "s3cr3t"
	keptNightlies = 2
	tagQuota      = 2

	worldVulnerability = "CVE-2019-10744"
)

// world holds the registries of TestFeaturesTogether, and a model of their state.
type world struct {
	t                   *testing.T
	random              *rand.Rand
	hq, follower, cache *worldSite
	signers             [2]*signaturetest.Signer
	users               string // the htpasswd file
	managersToken       string

	policy    worldPolicy
	images    []*modelImage          // in the order of their pushes
	touched   *modelImage            // the image that a step has most recently acted on
	approved  []exceptions.Exception // the main site's exceptions that were not withdrawn
	serial    uint64
	quotaTags int
	promoted  bool
}

// worldPolicy holds the settings that a reload changes.
type worldPolicy struct {
	reportOnly, distrustsSecondKey, admitsGuest, robotIsAdmin, hasNoApprovers bool
	excepted                                                                  digest.Digest
}

// worldSite is a registry that keeps its address when it restarts.
type worldSite struct {
	bucketSite
	name, address string
	sections      string // YAML appended to the configuration; its first lines may continue the policy section
	hasScanner    bool
	client        *http.Client
}

func newWorld(t *testing.T, seed uint64) *world {
	w := &world{t: t, random: rand.New(rand.NewPCG(seed, 0)), users: filepath.Join(t.TempDir(), "users")}
	w.signers = [2]*signaturetest.Signer{signaturetest.NewSigner(t), signaturetest.NewSigner(t)}
	filetest.Write(t, w.users, usersWith(t, worldPassword, "root", "ci", "node", "guest", "scanner", "lead"))

	s3 := s3test.NewServer(t).Options
	w.hq = w.newSite("the main site", fmt.Sprintf(`
  retention: [{name: nightly, repositories: ["prod/**"], tags: ["nightly-*"], newest: %d}]
bucket: {url: %s, endpoint: %s, region: %s, credentials: %s, local: 16MiB}`, keptNightlies, s3.URL, s3.Endpoint, s3.Region, s3.Credentials))
	require.NoError(t, w.hq.start())
	upstream := fmt.Sprintf("url: %q, password: %s, followdeletions: true", w.hq.base, worldPassword)
	w.follower = w.newSite("the follower", "\nfollow: [{name: hq, "+upstream+", username: root, check: 100ms, maxchanged: 100, tokens: true}]")
	require.NoError(t, w.follower.start())
	w.cache = w.newSite("the cache", "\nmirror: {registries: [{name: hq.test, "+upstream+`, username: node, check: 0s, private: ["**"]}]}`)
	require.NoError(t, w.cache.start())

	created := w.hq.must(http.StatusCreated, "lead", "POST", "/ui/tokens/create", "application/json", []byte(`{"robot": "shop/ci"}`))
	w.managersToken = registrytest.Decode[web.NewToken](t, created).Secret
	return w
}

func (w *world) newSite(name, sections string) *worldSite {
	s := &worldSite{bucketSite: bucketSite{t: w.t, dir: w.t.TempDir()}, name: name, address: porttest.Address(w.t), sections: sections}
	s.client = &http.Client{Transport: new(http.Transport), Timeout: storeTimeout}
	w.t.Cleanup(s.client.CloseIdleConnections)
	w.configure(s)
	return s
}

// configure writes the configuration of a site for the current policy.
func (w *world) configure(s *worldSite) {
	ifSet := func(condition bool, text string) string {
		if condition {
			return text
		}
		return ""
	}
	p := w.policy
	exception := fmt.Sprintf("{id: %q, until: %s, reason: test}", p.excepted, time.Now().AddDate(0, 2, 0).Format(time.DateOnly))
	text := fmt.Sprintf(`version: 0.1
http: {addr: %q}
log: {level: error, accesslog: {disabled: true}}
storage: {delete: {enabled: true}, elliptics: {embedded: %s/data, sync: none}}
auth: {htpasswd: {realm: test, path: %s}}
signatures: [{name: first, file: %s}, {name: second, file: %s}]
policy:
  access:
    - {name: all, repositories: ["**"], push: [ci, "robot:shop/*"], delete: [ci], pull: [root, node%s], scan: [scanner], report: [node]}
    - {name: operators, admin: [root%s]}
  robots: [{name: shop, robots: ["shop/*"], managers: [lead]}]
  pull:
    - {name: production, repositories: ["prod/**"], signers: [first%s], severity: critical, grace: 0d, mode: %s, exempt: [ci, root], exceptions: [%s]%s}
  immutable: [{name: releases, repositories: ["prod/**"], tags: ["v*"]}]
  quotas: [{name: dev, repositories: ["dev/*"], tags: %d}, {name: prod, prefix: prod, bytes: 1GiB}]`,
		s.address, s.dir, w.users, w.signers[0].KeyFile, w.signers[1].KeyFile, ifSet(p.admitsGuest, ", guest"), ifSet(p.robotIsAdmin, `, "robot:shop/ci"`),
		ifSet(!p.distrustsSecondKey, ", second"), cmp.Or(ifSet(p.reportOnly, "report"), "enforce"), ifSet(p.excepted != "", exception),
		ifSet(!p.hasNoApprovers, ", approvers: [lead]"), tagQuota)
	filetest.Write(w.t, filepath.Join(s.dir, "registry.yml"), text+s.sections+"\n")
}

func (s *worldSite) shutDown() {
	s.client.CloseIdleConnections()
	s.stop()
}

// as returns a client that logs in as a user, or with a token.
func (s *worldSite) as(user string) registrytest.Client {
	c := registrytest.New(s.t, s.base).Via(s.client)
	if strings.HasPrefix(user, access.SecretPrefix) {
		return c.As("robot", user)
	}
	return c.As(user, worldPassword)
}

func (s *worldSite) do(user, method, path, mediaType string, body []byte) (int, []byte) {
	s.t.Helper()
	r := s.as(user).Do(method, path, body, "Content-Type", mediaType)
	return r.StatusCode, r.Content
}

// must is like do, but requires a status.
func (s *worldSite) must(want int, user, method, path, mediaType string, body []byte) []byte {
	s.t.Helper()
	status, content := s.do(user, method, path, mediaType, body)
	require.Equal(s.t, want, status, "%s: %s %s: %.500s", s.name, method, path, content)
	return content
}

func (s *worldSite) get(user, path string) []byte {
	s.t.Helper()
	return s.must(http.StatusOK, user, "GET", path, "", nil)
}

// pull returns the status of a request for a manifest in prod/app.
func (s *worldSite) pull(user, reference string) int {
	status, _ := s.do(user, "GET", prodApp+"manifests/"+reference, "", nil)
	return status
}

func (s *worldSite) putBlob(mediaType string, content []byte) v1.Descriptor {
	return s.as("ci").PushBlob("prod/app", registrytest.NewBlob(mediaType, content))
}

// putManifest pushes a manifest or an index, by digest if the tag is "".
func (s *worldSite) putManifest(tag string, content []byte) v1.Descriptor {
	d := v1.Descriptor{MediaType: registrytest.Decode[v1.Manifest](s.t, content).MediaType, Digest: digest.FromBytes(content), Size: int64(len(content))}
	s.must(http.StatusCreated, "ci", "PUT", prodApp+"manifests/"+cmp.Or(tag, string(d.Digest)), d.MediaType, content)
	return d
}
