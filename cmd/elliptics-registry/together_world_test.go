package main

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/exceptions"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// world holds the registries of TestFeaturesTogether, and a model of their state.
type world struct {
	t                   *testing.T
	random              *rand.Rand
	hq, follower, cache *clitest.WorldSite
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

func newWorld(t *testing.T, seed uint64) *world {
	w := &world{t: t, random: rand.New(rand.NewPCG(seed, 0)), users: filepath.Join(t.TempDir(), "users")}
	w.signers = [2]*signaturetest.Signer{signaturetest.NewSigner(t), signaturetest.NewSigner(t)}
	filetest.Write(t, w.users, clitest.UsersWith(t, clitest.WorldPassword, "root", "ci", "node", "guest", "scanner", "lead"))

	s3 := s3test.NewServer(t).Options
	w.hq = w.newSite("the main site", fmt.Sprintf(`
  retention: [{name: nightly, repositories: ["prod/**"], tags: ["nightly-*"], newest: %d}]
bucket: {url: %s, endpoint: %s, region: %s, credentials: %s, local: 16MiB}`, clitest.KeptNightlies, s3.URL, s3.Endpoint, s3.Region, s3.Credentials))
	require.NoError(t, w.hq.Start())
	upstream := fmt.Sprintf("url: %q, password: %s, followdeletions: true", w.hq.Base, clitest.WorldPassword)
	w.follower = w.newSite("the follower", "\nfollow: [{name: hq, "+upstream+", username: root, check: 100ms, maxchanged: 100, tokens: true}]")
	require.NoError(t, w.follower.Start())
	w.cache = w.newSite("the cache", "\nmirror: {registries: [{name: hq.test, "+upstream+`, username: node, check: 0s, private: ["**"]}]}`)
	require.NoError(t, w.cache.Start())

	created := w.hq.Must(http.StatusCreated, "lead", "POST", "/ui/tokens/create", "application/json", []byte(`{"robot": "shop/ci"}`))
	w.managersToken = registrytest.Decode[ops.NewToken](t, created).Secret
	return w
}

func (w *world) newSite(name, sections string) *clitest.WorldSite {
	s := &clitest.WorldSite{Site: clitest.Site{T: w.t, Dir: w.t.TempDir()}, Name: name, Address: porttest.Address(w.t), Sections: sections}
	s.Client = &http.Client{Transport: new(http.Transport), Timeout: clitest.StoreTimeout}
	w.t.Cleanup(s.Client.CloseIdleConnections)
	w.configure(s)
	return s
}

// configure writes the configuration of a site for the current policy.
func (w *world) configure(s *clitest.WorldSite) {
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
    - {name: all, repositories: ["**"], push: [ci, "robot:shop/*"], delete: [ci, root], pull: [root, node%s], scan: [scanner], report: [node]}
    - {name: operators, admin: [root%s]}
  robots: [{name: shop, robots: ["shop/*"], managers: [lead]}]
  pull:
    - {name: production, repositories: ["prod/**"], signers: [first%s], severity: critical, grace: 0d, mode: %s, exempt: [ci, root], exceptions: [%s]%s}
  immutable: [{name: releases, repositories: ["prod/**"], tags: ["v*"]}]
  quotas: [{name: dev, repositories: ["dev/*"], tags: %d}, {name: prod, prefix: prod, bytes: 1GiB}]`,
		s.Address, s.Dir, w.users, w.signers[0].KeyFile, w.signers[1].KeyFile, ifSet(p.admitsGuest, ", guest"), ifSet(p.robotIsAdmin, `, "robot:shop/ci"`),
		ifSet(!p.distrustsSecondKey, ", second"), cmp.Or(ifSet(p.reportOnly, "report"), "enforce"), ifSet(p.excepted != "", exception),
		ifSet(!p.hasNoApprovers, ", approvers: [lead]")+ifSet(s.Name == "the follower", ", requirescan: false"), clitest.TagQuota)
	filetest.Write(w.t, filepath.Join(s.Dir, "registry.yml"), text+s.Sections+"\n")
}
